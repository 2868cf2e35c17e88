"""Calls every function of a client's admin interface: admin_driver.py CLIENT BOOTSTRAP. See the README."""

import asyncio
import concurrent.futures
import enum
import inspect
import json
import re
import sys

PATIENCE_S = 60
# These clients return most errors as part of a result.
EMBEDDED_ERROR = re.compile(r"error_code'?[=:] ?-?[1-9]\d*|kafka\.errors\.(?!NoError)\w+|KafkaError\{.*?\}|\[Error \d+\] \w+")


def text_of(value):
    """The whole content of a result, after all its futures have completed."""
    if isinstance(value, concurrent.futures.Future):
        return text_of(value.result(PATIENCE_S))
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}: {text_of(item)}" for key, item in value.items()) + "}"
    if type(value) in (list, tuple, set):
        return "[" + ", ".join(text_of(item) for item in value) + "]"
    is_plain = type(value).__module__.startswith("confluent_kafka") and not isinstance(value, (enum.Enum, Exception))
    return text_of(vars(value)) if is_plain and hasattr(value, "__dict__") else repr(value)


class Calls:
    """Calls the methods of `admin` by name, and reports their outcomes."""

    def __init__(self, admin, local, loop=None):
        self.admin, self.loop = admin, loop
        public = (name for name in dir(type(admin)) if not name.startswith("_") and callable(getattr(admin, name)))
        self.uncalled = set(public) - set(local)

    def __call__(self, function, expected, *arguments, **options):
        self.uncalled.discard(function)
        result, error = "", None
        try:
            value = getattr(self.admin, function)(*arguments, **options)
            result = text_of(self.loop.run_until_complete(value) if inspect.isawaitable(value) else value)
            error = ", ".join(EMBEDDED_ERROR.findall(result)) or None
        except Exception as raised:
            error = repr(raised)
        print(json.dumps({"function": function, "expected": expected, "result": result, "error": error}), flush=True)

    def finish(self):
        for function in sorted(self.uncalled):
            print(json.dumps({"function": function, "expected": "", "result": "", "error": "it is not called"}))


def librdkafka(name, bootstrap):
    import confluent_kafka as k
    from confluent_kafka import admin as a

    call = Calls(a.AdminClient({"bootstrap.servers": bootstrap}), local=["poll", "set_sasl_credentials"])
    new = f"{name}-new"
    call("cluster_id", "kLaMm", timeout=PATIENCE_S)
    call("describe_cluster", "controller: {id: 1", include_authorized_operations=True)
    call("create_topics", new, [a.NewTopic(new, 1, 1)])
    call("create_partitions", new, [a.NewPartitions(new, 3)])
    call("describe_topics", "id: 2", k.TopicCollection([new]), include_authorized_operations=True)
    call("list_topics", new, timeout=PATIENCE_S)
    call("alter_configs", new, [a.ConfigResource("topic", new, {"retention.ms": "1234567"})])
    entry = a.ConfigEntry("retention.bytes", "7654321", incremental_operation=a.AlterConfigOpType.SET)
    call("incremental_alter_configs", new, [a.ConfigResource("topic", new, incremental_configs=[entry])])
    for value in ["1234567", "7654321"]:
        call("describe_configs", value, [a.ConfigResource("topic", new)])
    call("delete_topics", new, [new])
    call("elect_leaders", "!ELECTION_NOT_NEEDED", k.ElectionType.PREFERRED, [k.TopicPartition(name, 0)])
    call("list_offsets", "offset: 10", {k.TopicPartition(name, 0): a.OffsetSpec.latest()})
    call("delete_records", "low_watermark: 2", [k.TopicPartition(name, 0, 2)])
    call("list_groups", name, timeout=PATIENCE_S)
    call("list_consumer_groups", name)
    call("describe_consumer_groups", "EMPTY", [name], include_authorized_operations=True)
    call("alter_consumer_group_offsets", name, [k.ConsumerGroupTopicPartitions(name, [k.TopicPartition(name, 0, 7)])])
    call("list_consumer_group_offsets", "offset=7", [k.ConsumerGroupTopicPartitions(name)])
    call("delete_consumer_groups", name, [name])
    acl = (a.ResourceType.TOPIC, name, a.ResourcePatternType.LITERAL, f"User:{name}", "*", a.AclOperation.READ,
           a.AclPermissionType.ALLOW)
    call("create_acls", name, [a.AclBinding(*acl)])
    call("describe_acls", f"principal: 'User:{name}'", a.AclBindingFilter(*acl))
    call("delete_acls", f"principal: 'User:{name}'", [a.AclBindingFilter(*acl)])
    mechanism = a.ScramMechanism.SCRAM_SHA_256
    user = a.UserScramCredentialUpsertion(name, a.ScramCredentialInfo(mechanism, 4321), b"password")
    call("alter_user_scram_credentials", name, [user])
    call("describe_user_scram_credentials", "4321", [name])
    call("alter_user_scram_credentials", name, [a.UserScramCredentialDeletion(name, mechanism)])
    call.finish()


def kafka_python(name, bootstrap):
    from kafka import TopicPartition
    from kafka import admin as a
    from kafka.structs import OffsetAndMetadata

    admin = a.KafkaAdminClient(bootstrap_servers=bootstrap)
    call = Calls(admin, local=["close"])
    new, at = f"{name}-new", TopicPartition(name, 0)
    # It fails on the API UnregisterController, which Kafka 4.4 lists too.
    call("api_versions", "!93 is not a valid ApiKey")
    call("get_broker_version_data", "BrokerVersionData", 1)
    call("describe_cluster", "kLaMm")
    call("describe_features", "metadata.version")
    call("update_features", "!InvalidUpdateVersion", {"no.such.feature": 1}, validate_only=True)
    call("describe_metadata_quorum", "leader_id: 1")
    call("create_topics", new, [new])
    call("wait_for_topics", "", [new])
    call("create_partitions", new, {new: 3})
    call("describe_topics", "partition_index: 2", [new])
    call("describe_topic_partitions", "partition_index: 2", [new])
    call("list_topics", new)
    call("alter_configs", "OK", [a.ConfigResource("topic", new, {"retention.ms": "1234567"})])
    call("describe_configs", "1234567", [a.ConfigResource("topic", new)])
    call("reset_configs", "OK", [a.ConfigResource("topic", new, ["retention.ms"])])
    call("list_config_resources", new)
    call("delete_topics", new, [new])
    call("elect_leaders", "!84", 0, {name: [0]})
    call("alter_partition_reassignments", name, {at: [1]})
    call("list_partition_reassignments", "{}")
    call("describe_log_dirs", name)
    call("alter_replica_log_dirs", "!LogDirNotFound", {(name, 0, 1): "/none"})
    call("list_partition_offsets", "offset=10", {at: a.OffsetSpec.LATEST})
    call("delete_records", "low_watermark: 2", {at: 2})
    call("list_groups", name)
    call("describe_groups", "Empty", [name])
    call("alter_group_offsets", "NoError", name, {at: OffsetAndMetadata(7, "", -1)})
    call("list_group_offsets", "offset=7", name)
    call("reset_group_offsets", "offset: 10", name, {at: a.OffsetSpec.LATEST})
    call("remove_group_members", "!UnknownMemberId", name, [a.MemberToRemove(group_instance_id="none")])
    call("delete_group_offsets", "NoError", f"{name}-other", [at])
    call("delete_groups", "OK", [name])
    call("list_transactions", name)
    call("describe_transactions", "Empty", [name])
    call("describe_producers", "active_producers", [at])
    call("find_hanging_transactions", "[]")
    call("abort_transaction", "", a.AbortTransactionSpec(at, 999, 0, 0))
    acl = (f"User:{name}", "*", a.ACLOperation.READ, a.ACLPermissionType.ALLOW,
           a.ResourcePattern(a.ResourceType.TOPIC, name))
    call("create_acls", "failed: []", [a.ACL(*acl)])
    call("describe_acls", f"User:{name}", a.ACLFilter(*acl))
    call("delete_acls", f"<ACL principal=User:{name}", [a.ACLFilter(*acl)])
    user = a.UserScramCredentialUpsertion(name, a.ScramMechanism.SCRAM_SHA_256, "password", 4321)
    call("alter_user_scram_credentials", f"{name}: None", [user])
    call("describe_user_scram_credentials", "4321", [name])
    call.finish()
    admin.close()


def aiokafka(name, bootstrap):
    from aiokafka import TopicPartition
    from aiokafka import admin as a
    from aiokafka.admin.config_resource import ConfigResource

    async def create():
        return a.AIOKafkaAdminClient(bootstrap_servers=bootstrap)

    loop = asyncio.new_event_loop()
    call = Calls(loop.run_until_complete(create()), local=[], loop=loop)
    new = f"{name}-new"
    call("start", "")
    call("describe_cluster", "kLaMm")
    call("create_topics", new, [a.NewTopic(new, 1, 1)])
    call("create_partitions", new, {new: a.NewPartitions(3)})
    call("describe_topics", "partition: 2", [new])
    call("list_topics", new)
    call("alter_configs", new, [ConfigResource("topic", new, {"retention.ms": "1234567"})])
    call("describe_configs", "1234567", [ConfigResource("topic", new)])
    call("delete_topics", new, [new])
    call("delete_records", ": 2", {TopicPartition(name, 0): a.RecordsToDelete(2)})
    call("find_coordinator", "1", name)
    call("list_consumer_groups", name)
    call("describe_consumer_groups", "Empty", [name])
    call("list_consumer_group_offsets", "offset=3", name)
    call("close", "")
    call.finish()


if __name__ == "__main__":
    {"librdkafka": librdkafka, "kafka-python": kafka_python, "aiokafka": aiokafka}[sys.argv[1]](*sys.argv[1:])
