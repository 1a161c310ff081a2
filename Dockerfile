# Builds Drydock's images on any system with Docker. docker-bake.hcl has the command that builds and pushes all of them.
#
# Every command runs on the builder's own architecture and cross-compiles, so nothing is emulated.
ARG RUST=1.100.1
FROM --platform=$BUILDPLATFORM rust:$RUST-bookworm AS source
ARG RUST
# This overrides rust-toolchain.toml, which would make rustup download rustfmt and clippy.
ENV RUSTUP_TOOLCHAIN=$RUST
WORKDIR /src
COPY . .

FROM source AS compile
ARG TARGETARCH
# A profile of Cargo.toml: dev builds soonest, and dist runs fastest.
ARG PROFILE=release
# Each platform has its own cache of builds. The lock on the crates makes the platforms take turns, since each counts on all the memory.
RUN --mount=type=cache,id=drydock-$TARGETARCH,target=/root/.cache/drydock \
    --mount=type=cache,id=drydock-crates,sharing=locked,target=/usr/local/cargo/registry \
    deploy/release/compile.sh "linux/$TARGETARCH" "$PROFILE" /programs --without-plugin

FROM source AS build
ARG TARGETARCH
RUN deploy/images/base.sh /base "$TARGETARCH"
COPY --from=compile /programs /programs
RUN gnu=$(echo "$TARGETARCH" | sed 's/amd64/x86_64/; s/arm64/aarch64/')-linux-gnu \
    && .ci/tools.sh "binutils-$(echo "$gnu" | tr _ -)" \
    && export IMAGE_BASE=/base STRIP="$gnu-strip" \
    && deploy/images/rootfs.sh /rootfs/apiserver /programs/drydock-apiserver \
    && deploy/images/rootfs.sh /rootfs/controller /programs/drydock-controller /programs/drydock-installer \
    && deploy/images/rootfs.sh /rootfs/node-agent /programs/drydock-node-agent

FROM scratch AS base
ARG VERSION=0.14.0
ARG REVISION=unknown
LABEL org.opencontainers.image.version=$VERSION \
      org.opencontainers.image.revision=$REVISION \
      org.opencontainers.image.licenses=Apache-2.0
ENV PATH=/usr/local/bin
USER 65532:65532

FROM base AS drydock-controller
LABEL org.opencontainers.image.title=drydock-controller
COPY --from=build /rootfs/controller /
ENTRYPOINT ["/usr/local/bin/drydock-controller"]

FROM base AS drydock-node-agent
LABEL org.opencontainers.image.title=drydock-node-agent
COPY --from=build /rootfs/node-agent /
ENTRYPOINT ["/usr/local/bin/drydock-node-agent"]

FROM base AS drydock-apiserver
LABEL org.opencontainers.image.title=drydock-apiserver
COPY --from=build /rootfs/apiserver /
ENTRYPOINT ["/usr/local/bin/drydock-apiserver"]
