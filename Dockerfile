# `docker build .` compiles Cairn. The image holds only the static binary, its licences and the CA certificates.
# The file uses no feature of BuildKit, so that Docker's older builder can read it too. Containerfile is a link to it.

# Any image with Rust, gcc, a static glibc and CA certificates. The version is that of rust-toolchain.toml.
ARG BASE_IMAGE=rust:1.100.1-slim-bookworm

# `cargo xtask image` supplies these files itself, with `--build-context files=DIRECTORY`.
FROM ${BASE_IMAGE} AS files
WORKDIR /source
COPY . .
RUN mkdir --mode=755 /files /files/data \
    && cargo rustc --locked --release --package cairn --bin cairn -- -C target-feature=+crt-static -C strip=symbols \
    && install --mode=755 target/release/cairn /files \
    && install --mode=644 /etc/ssl/certs/ca-certificates.crt /files \
    && bash packaging/copyright.sh host-tuple > /files/copyright \
    && rm -rf target

FROM scratch
COPY --from=files /files/cairn /usr/bin/cairn
COPY --from=files /files/copyright /usr/share/doc/cairn/copyright
COPY --from=files /files/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume inherits the owner of this empty directory.
COPY --from=files --chown=65532:65532 /files/data /data
VOLUME /data
USER 65532:65532
EXPOSE 9000 9002
HEALTHCHECK --interval=5s --timeout=10s --start-period=10m --retries=3 CMD ["/usr/bin/cairn", "status", "--ready"]
ENTRYPOINT ["/usr/bin/cairn"]
# Defaults belong only here. ENV or WORKDIR would move the store of a container that has its own arguments (ADR 102).
CMD ["serve", "--data", "/data", "--listen", ":9000", "--console-listen", ":9002"]
