# The login of a listener becomes the first user. Unlike klamm.bootstrap.scram, it can hold any password.
export "KAFKA_LISTENER_NAME_${KAFKA_INTER_BROKER_LISTENER_NAME}_SCRAM___SHA___512_SASL_JAAS_CONFIG=$login"
