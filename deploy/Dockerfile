# The image of Klamm: one program, no root, nothing to write to but its data.
#
#   docker build -f deploy/Dockerfile -t klamm .
#
# docs/start/install.md shows how to build behind a proxy, and with an old builder.
#
# Settings are Kafka's, as KAFKA_* or KAFKA_CFG_* variables; docs/reference/settings.md has them all.

ARG BUILD_IMAGE=rust:1.100-slim-bookworm
ARG RUN_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
# Symbols stay, for backtraces; with the lines of the source the program would be five times as large.
ENV CARGO_PROFILE_SPEED_STRIP=debuginfo
# A registry that has the crates in place of the usual one, as sparse+https://HOST/PATH/.
ARG CRATES_MIRROR
RUN if [ -n "$CRATES_MIRROR" ]; then \
        mkdir -p /.cargo && printf '[source.crates-io]\nreplace-with = "mirror"\n[source.mirror]\nregistry = "%s"\n' \
            "$CRATES_MIRROR" > /.cargo/config.toml; \
    fi
# The tools trust the system's authorities, and the image to run in may have none. They look at /etc/ssl/cert.pem only
# after the usual bundle. This copy is taken before deploy/ca.crt is added.
RUN mkdir -p /image/ssl && if [ -f /etc/ssl/certs/ca-certificates.crt ]; then \
        cp /etc/ssl/certs/ca-certificates.crt /image/ssl/cert.pem; \
    fi
# The commit that `klamm --version` names: the build has no .git.
ARG KLAMM_COMMIT
# With any value, the build uses profile-guided optimisation, as releases do. That takes twice as long.
ARG PGO
# The toolchain of the image has the version that rust-toolchain.toml pins. deploy/ca.crt is for you to put there.
RUN if [ -f deploy/ca.crt ]; then \
        cat deploy/ca.crt >> /etc/ssl/certs/ca-certificates.crt; \
        export CARGO_HTTP_CAINFO=/etc/ssl/certs/ca-certificates.crt; \
    fi \
    && rm rust-toolchain.toml \
    && if [ -n "$PGO" ]; then deploy/pgo/build.sh; else cargo build --profile speed --locked -p klamm; fi \
    && mkdir -p /image/bin && cp target/speed/klamm /image/
# Scripts and health checks that were written for the images of Apache, Bitnami and Confluent find the tools where those
# have them. The modules of Testcontainers call the start scripts of those images.
RUN cd /image && mkdir -p apache bitnami/kafka bitnami/scripts/kafka confluent path \
    && for tool in $(cat /src/deploy/kafka-tools); do \
        for link in "bin/kafka-$tool.sh" "path/kafka-$tool.sh" "path/kafka-$tool"; do ln -s /usr/local/bin/klamm "$link"; done; \
    done \
    && for link in apache/run bitnami/scripts/kafka/entrypoint.sh bitnami/scripts/kafka/run.sh confluent/run confluent/launch; do \
        ln -s /usr/local/bin/klamm-entrypoint "$link"; \
    done \
    && for copy in bitnami/scripts/kafka/setup.sh confluent/configure confluent/ensure; do \
        cp /src/deploy/other-images/nothing "$copy"; \
    done \
    && ln -s /opt/kafka/bin bitnami/kafka/bin && touch confluent/bash-config && cp /src/deploy/other-images/nc path/

FROM ${RUN_IMAGE}
COPY --from=build /image/klamm /usr/local/bin/klamm
COPY --from=build /image/bin /opt/kafka/bin
COPY --from=build /image/path /usr/local/bin
COPY --from=build /image/apache /etc/kafka/docker
COPY --from=build /image/bitnami /opt/bitnami
# The modules for Go and Python edit these scripts.
COPY --from=build --chown=1000:1000 /image/confluent /etc/confluent/docker
COPY --from=build /image/ssl /etc/ssl
COPY deploy/entrypoint.sh /usr/local/bin/klamm-entrypoint
COPY deploy/server.properties /etc/klamm/server.properties
# A new volume takes the owner of the directory at which it is mounted. User 1000 is that of the Apache image, and
# OpenShift runs any user with group 0. The module for Rust writes its start script into /opt/kafka.
RUN install -d -o 1000 -g 0 -m 775 /var/lib/klamm /var/lib/kafka /var/lib/kafka/data \
        /bitnami /bitnami/kafka /bitnami/kafka/data /opt/kafka
USER 1000:1000
# Records go to the volume, whichever settings are given, unless one of them is log.dirs.
ENV KLAMM_DATA_DIR=/var/lib/klamm
# A port of a container is closed until it is published, so settings for the Apache image need no authentication.
ENV KLAMM_OPEN_LISTENERS=allow
# As in the Apache image, the nodes of a new cluster agree on an id without CLUSTER_ID.
ENV KLAMM_DEFAULT_CLUSTER_ID=klamm-in-containers-01
VOLUME /var/lib/klamm
EXPOSE 9092
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=3s --start-period=30s --retries=5 CMD ["klamm", "health"]
ENTRYPOINT ["klamm-entrypoint"]
