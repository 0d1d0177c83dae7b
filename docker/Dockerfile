# Images for a machine that has Docker only: builds the programs from source. Takes 8 to 40 minutes
# on two cores, and pulls the Rust image. With the program installed, `axolotl build-images` takes seconds.
#
#   docker build --target node     -t axolotl-node     -f docker/Dockerfile .
#   docker build --target chain    -t axolotl-chain    -f docker/Dockerfile .
#   docker build --target registry -t axolotl-registry -f docker/Dockerfile .

ARG RUST_IMAGE=rust:1.100.1-bookworm
FROM ${RUST_IMAGE} AS build
WORKDIR /source
COPY . .
# As in .cargo/config.toml: static programs, in a directory named after the machine's target.
# A compiler takes up to 1.5 GB, and Docker Desktop gives its VM every core but only half of the memory.
# The Compose file and the commands of release 0.7 run the link `axolotl-registry` in these images.
RUN jobs=$(($(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo) / 1500000)) \
    && jobs=$((jobs < 1 ? 1 : jobs < $(nproc) ? jobs : $(nproc))) \
    && cargo build --jobs "$jobs" --release --locked --bin axolotl \
    && mkdir -p /out/empty /out/files/bin \
    && cp target/*/release/axolotl /out/files/bin/ \
    && ln -s axolotl /out/files/bin/axolotl-registry

FROM scratch AS node
COPY --from=build /out/files /
# A new named volume takes over the owner of the directory that it is mounted on.
COPY --from=build --chown=65532:65532 /out/empty /data
ENV BIND_ADDR=0.0.0.0 DATA_DIR=/data GATEWAY_DATA_DIR=/data JOIN_TOKEN_FILE=/data/join_token PATH=/bin
USER 65532:65532
WORKDIR /data
EXPOSE 50051 8080 8545
HEALTHCHECK --interval=30s --timeout=5s --retries=3 CMD ["/bin/axolotl", "health", "--ready"]
ENTRYPOINT ["/bin/axolotl"]
CMD ["node"]

# A whole network: registry, validators and gateway as processes.
FROM scratch AS chain
COPY --from=build /out/files /
COPY --from=build --chown=65532:65532 /out/empty /data
ENV BIND_ADDR=0.0.0.0 INSECURE_HTTP=true AXOLOTL_HOME=/data/chain HOME=/data TMPDIR=/data PATH=/bin
USER 65532:65532
WORKDIR /data
VOLUME /data
EXPOSE 8545 9090
HEALTHCHECK --interval=5s --timeout=15s --start-period=60s --retries=12 CMD ["/bin/axolotl", "status", "--check"]
ENTRYPOINT ["/bin/axolotl"]
CMD ["up"]

FROM scratch AS registry
COPY --from=build /out/files /
COPY --from=build --chown=65532:65532 /out/empty /data
ENV BIND_ADDR=0.0.0.0 DATA_DIR=/data RUNTIME=docker PATH=/bin
USER 65532:65532
WORKDIR /data
EXPOSE 9090
HEALTHCHECK --interval=30s --timeout=5s --retries=3 CMD ["/bin/axolotl", "registry", "health", "--ready"]
ENTRYPOINT ["/bin/axolotl", "registry"]
CMD ["serve"]
