# The image holds only the static binary and the CA certificates. `cargo xtask image` prepares both.
FROM scratch
COPY cairn /usr/bin/cairn
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
USER 65532:65532
ENTRYPOINT ["/usr/bin/cairn"]
