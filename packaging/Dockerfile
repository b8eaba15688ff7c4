# An image for trying kvorum and for developing against it. It is not for production: the build is unoptimized, and
# clients need neither TLS nor a password. `cargo xtask dist` builds the production images.
#
# The commands are in assets/manual/laptop.md.

# Both must be of the same Debian release. The first needs rustup and a C compiler.
ARG BUILD_IMAGE=rust:1.95.0-slim-bookworm
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
WORKDIR /usr/src/kvorum

COPY rust-toolchain.toml .
RUN rustup toolchain install --no-self-update && rustup target add wasm32-unknown-unknown

# The build directory has several gigabytes, so it must not become part of a layer.
COPY . .
RUN cargo xtask build \
    && strip -o /kvorum target/debug/kvorum \
    && mv target/bundles/console /console \
    && rm -r target

FROM ${BASE_IMAGE}

# A development build reads the console and the manual from the place where it was built.
COPY --from=build /kvorum /usr/local/bin/kvorum
COPY --from=build /console /usr/src/kvorum/target/bundles/console
COPY --from=build /usr/src/kvorum/assets /usr/src/kvorum/assets
RUN chmod -R a+rX /usr/src/kvorum \
    && useradd --create-home kvorum \
    && install -d -o kvorum -g kvorum -m 700 /var/lib/kvorum /var/lib/kvorum-backups
USER kvorum
WORKDIR /home/kvorum

# The settings of `serve`. The demo ignores them.
ENV KVORUM_NAME=dev \
    KVORUM_DATA_DIR=/var/lib/kvorum \
    KVORUM_CLIENT_ALLOW_PLAINTEXT=true \
    KVORUM_CORS=same-origin \
    KVORUM_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
    KVORUM_ADVERTISE_CLIENT_URLS=http://localhost:2379 \
    KVORUM_LISTEN_CONSOLE_URL=https://0.0.0.0:2382 \
    KVORUM_ADVERTISE_CONSOLE_URL=https://localhost:2382 \
    KVORUM_LOG_FORMAT=text

ENTRYPOINT ["kvorum"]
CMD ["demo", "--publish-console=2382"]
