# One watchtower peer. Build from the root of the repository:
#   docker build --file deploy/Dockerfile --tag watchtower .
# The Python here is the one the tests run on. A reproducible build names it by digest: docs/internals/releases.md.
ARG BASE=docker.io/library/python:3.11-slim-bookworm
FROM $BASE AS build
WORKDIR /source
COPY pyproject.toml requirements.txt README.md LICENSE ./
COPY watchtower ./watchtower
# The very versions that the tests ran on.
RUN pip install --no-cache-dir --constraint requirements.txt hatchling setuptools \
 && pip wheel --no-cache-dir --no-build-isolation --constraint requirements.txt --wheel-dir /wheels ".[all]"

FROM $BASE
# With these, bytecode and /etc/shadow are the same in every build.
ARG SOURCE_DATE_EPOCH=1580601600
ARG PYTHONHASHSEED=0
# Nothing is written but to the data folder.
ENV PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
# Every kind of service works here: the extras are in. Only what was built above is installed: this stage asks no package index.
RUN --mount=type=bind,from=build,source=/wheels,target=/wheels \
    pip install --no-cache-dir --no-index --find-links=/wheels "watchtower-ha[all]" \
 && useradd --no-log-init --uid 10001 --user-group --no-create-home --home-dir /var/lib/watchtower --shell /usr/sbin/nologin watchtower \
 && install --directory --owner=watchtower --group=root --mode=0770 /var/lib/watchtower
# A platform may assign another user id, with group 0 and no entry in /etc/passwd.
ENV HOME=/var/lib/watchtower
# A published port does not reach the container's loopback.
ENV WATCHTOWER_DEMO_LISTEN=0.0.0.0:8080
USER 10001:10001
WORKDIR /var/lib/watchtower
VOLUME /var/lib/watchtower
EXPOSE 7700 8080
STOPSIGNAL SIGTERM
# Alive means that the peer answers; services that are down must not get their monitor restarted.
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --retries=3 \
    CMD ["python", "-P", "-m", "watchtower.healthcheck"]
ENTRYPOINT ["watchtower"]
# Which peer this is comes from WATCHTOWER_PEER.
CMD ["run", "--config", "/etc/watchtower/watchtower.yaml"]
