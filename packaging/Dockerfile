# docker build -f packaging/Dockerfile -t ostler .
# docker run -p 2181:2181 -v ostler-data:/data ostler
#
# The last stage is the image's configuration, also for packaging/image/build, which makes the same image without Docker.
FROM rust:1.100-slim-bookworm AS build
# jemalloc and zstd are C. The bindings to Kerberos are generated with libclang.
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev make python3 libkrb5-dev libclang-dev pkg-config && \
    rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN packaging/image/build --root /image

FROM scratch
COPY --from=build /image /
# The paths that charts and compose files for ZooKeeper's official image know.
ENV PATH=/usr/local/bin:/usr/bin:/apache-zookeeper-3.9.6-bin/bin \
    ZOO_CONF_DIR=/conf \
    ZOOCFGDIR=/conf \
    ZOO_DATA_DIR=/data \
    ZOO_DATA_LOG_DIR=/datalog \
    ZOO_LOG_DIR=/logs
WORKDIR /apache-zookeeper-3.9.6-bin
# Compose hands ZooKeeper's unnamed /datalog on only to an image that declares it too. Ostler's own log never goes to an unnamed one.
VOLUME ["/data", "/datalog"]
EXPOSE 2181 2888 3888 8080
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["zkServer.sh", "alive"]
# It starts as root, gives itself the volumes, and goes on as an ordinary user. Any other user will do, too.
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["zkServer.sh", "start-foreground"]
