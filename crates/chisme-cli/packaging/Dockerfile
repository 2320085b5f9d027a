# The image contains only the chisme binary and its licences. `build.sh image` puts a static build
# into the build context.
ARG BASE=scratch
FROM ${BASE}
COPY chisme /chisme
COPY doc /usr/share/doc/chisme
COPY --chown=65532:65532 empty /run/chisme
# A new volume that is mounted here, for --data-dir, inherits this owner.
COPY --chown=65532:65532 empty /var/lib/chisme
USER 65532:65532
# Use a subdirectory that the agent creates itself, so that a volume can be mounted at /run/chisme.
ENV CHISME_RUNTIME_DIR=/run/chisme/agent
# For `docker exec CONTAINER chisme members`.
ENV PATH=$PATH:/
EXPOSE 4747/udp 4747/tcp 4780/tcp
ENTRYPOINT ["/chisme"]
CMD ["agent"]
