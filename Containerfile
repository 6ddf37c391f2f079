# The image holds only the static binary, its licences and the CA certificates. `cargo xtask image` prepares them.
FROM scratch
COPY cairn /usr/bin/cairn
COPY copyright /usr/share/doc/cairn/copyright
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume inherits the owner of this empty directory.
COPY --chown=65532:65532 data /data
VOLUME /data
USER 65532:65532
EXPOSE 9000 9002
HEALTHCHECK --interval=5s --timeout=10s --start-period=10m --retries=3 CMD ["/usr/bin/cairn", "status", "--ready"]
ENTRYPOINT ["/usr/bin/cairn"]
# Defaults belong only here. ENV or WORKDIR would move the store of a container that has its own arguments (ADR 102).
CMD ["serve", "--data", "/data", "--listen", ":9000", "--console-listen", ":9002"]
