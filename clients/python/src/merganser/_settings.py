"""The settings of a client, and the checks of its addresses, certificates and token."""

import codecs
import math
import os
import re
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import TypeAlias, TypedDict

import grpc

from merganser._decode import invalid, too_large

Duration: TypeAlias = float | timedelta
"""Seconds, or a `timedelta`."""
type FilePath = str | os.PathLike[str]

_TEXT_BYTES_MAX = 4 << 20
_SECONDS_MAX = 100 * 365 * 86_400
_ADDRESS = re.compile(r"(?P<scheme>https?://)?(?P<host>\[[\w:.%]+\]|[\w.-]+)(:(?P<port>\d{1,5}))?", re.ASCII)
_DEFAULT_PORT = 7401
_PEM_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----\n[A-Za-z0-9+/=\n]+-----END \1-----")

_CHANNEL_OPTIONS: dict[str, int | str] = {
    "grpc.max_receive_message_length": 80 << 20,
    # Despite its name, this is the timeout for connecting.
    "grpc.min_reconnect_backoff_ms": 2000,
    "grpc.initial_reconnect_backoff_ms": 100,
    "grpc.max_reconnect_backoff_ms": 1000,
    # By default, a node that moves to another address under its name would be lost for 30 seconds.
    "grpc.dns_min_time_between_resolutions_ms": 500,
    "grpc.keepalive_time_ms": 5000,
    "grpc.keepalive_timeout_ms": 3000,
    "grpc.http2.ping_timeout_ms": 3000,
    "grpc.http2.max_pings_without_data": 0,
    # The client retries by itself, and gRPC's own retry layer costs about 5% of each call's CPU time.
    "grpc.enable_retries": 0,
    # Otherwise a new client would inherit the broken connections of another one, or of a parent process.
    "grpc.use_local_subchannel_pool": 1,
}


@dataclass(frozen=True)
class Tls:
    """PEM files: the cluster's certificate authority and, optionally, this client's certificate and key."""

    ca: FilePath
    cert: FilePath | None = None
    key: FilePath | None = None


class ConnectOptions(TypedDict, total=False):
    """The keyword arguments of `connect`."""

    tls: FilePath | Tls | None
    """A directory from `merganser dev` or `merganser cert client`, or single files. Default: plaintext."""
    token: str | os.PathLike[str] | None
    """An access token, or the `Path` of a file that holds one."""
    timeout: Duration
    """For a whole request, including its retries. Default: 10 s."""
    attempt_timeout: Duration
    """For one attempt, after which the next node is tried. Default: 3 s, or less if the node hangs."""
    attempts_max: int
    """For one request; 1 disables retries. Default: 10."""
    in_flight_max: int
    """The most requests in flight. Others wait, which only an explicit timeout counts. Default: 256."""
    local_datacenter: str | None
    """The datacenter to which all requests go, wherever the given addresses lie. The client never fails over
    to another one. Default: that of the first node that responds."""
    channel_options: Mapping[str, int | str]
    """Further gRPC channel arguments, such as `grpc.ssl_target_name_override`. All but
    `grpc.enable_http_proxy` switch pipelining off."""
    pipelined: bool | None
    """Whether small requests share a stream, which costs much less CPU time than a call for each. True makes
    even a lone request wait for a stream. Default: they do while several are in flight."""
    follow_topology: bool
    """Whether a request goes to a primary of its key, if the client has its address. With False, all go to
    the first address that works. Default: True."""


class Settings:
    """Checked `ConnectOptions`."""

    def __init__(self, addresses: str | Iterable[str], options: ConnectOptions) -> None:
        check_names(options, ConnectOptions.__annotations__)
        tls, token = options.get("tls"), options.get("token")
        self.addresses = parse_addresses(addresses, has_tls=tls is not None)
        files = None if tls is None else _tls_files(tls)
        self.credentials = None if files is None else _credentials(files)
        self.pipelined = options.get("pipelined")
        if self.pipelined is not None and not isinstance(self.pipelined, bool):
            raise invalid("pipelined", "it must be True, False or None")
        self.tls_context = None if files is None or self.pipelined is False else _tls_context(files)
        self.follow_topology = options.get("follow_topology", True)
        if not isinstance(self.follow_topology, bool):
            raise invalid("follow_topology", "it must be True or False")
        # The first header makes a drained node refuse requests instead of forwarding them.
        self.headers: tuple[tuple[str, str], ...] = (("merganser-failover", "1"),)
        if token is not None:
            self.headers += (("authorization", f"Bearer {_token(token)}"),)
        self.timeout = timeout_seconds("timeout", options.get("timeout", 10))
        self.is_timeout_explicit = "timeout" in options
        self.is_attempt_timeout_explicit = "attempt_timeout" in options
        self.attempt_timeout = timeout_seconds("attempt_timeout", options.get("attempt_timeout", 3))
        self.attempts_max = options.get("attempts_max", 10)
        if not isinstance(self.attempts_max, int) or self.attempts_max < 1:
            raise invalid("attempts_max", "it must be a whole number, at least 1")
        self.in_flight_max = options.get("in_flight_max", 256)
        if not isinstance(self.in_flight_max, int) or self.in_flight_max < 1:
            raise invalid("in_flight_max", "it must be a whole number, at least 1")
        name = self.local_datacenter = options.get("local_datacenter")
        if name is not None and not (isinstance(name, str) and name):
            raise invalid("local_datacenter", "it must be the name of a datacenter, or None")
        self.given_channel_options = dict(options.get("channel_options", {}))
        self.channel_options = list({**_CHANNEL_OPTIONS, **self.given_channel_options}.items())


def check_names(given: Iterable[str], known: Iterable[str]) -> None:
    """Rejects a misspelled keyword argument."""
    for name in given:
        if name not in known:
            raise invalid(name, f"there is no such option; the options are {', '.join(known)}")


def milliseconds(field: str, duration: Duration) -> int:
    """Converts a duration. Zero has a meaning of its own on the wire, so anything longer is at least 1 ms."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or not 0 <= seconds <= _SECONDS_MAX:
        raise invalid(field, f"{duration!r} is not a timedelta or a number of seconds from 0 to 100 years")
    return max(round(seconds * 1000), math.ceil(min(seconds, 1)))


def timeout_seconds(field: str, duration: Duration) -> float:
    """Converts a timeout, which must be positive."""
    millis = milliseconds(field, duration)
    if not 0 < millis < 1 << 32:
        raise invalid(field, "it must be positive, and at most 49 days")
    return millis / 1000


def read_file(field: str, path: FilePath, bytes_max: int) -> bytes:
    """Reads the file that the argument `field` names."""
    try:
        with open(path, "rb") as file:
            data = file.read(bytes_max + 1)
            size = max(len(data), os.fstat(file.fileno()).st_size)
    except OSError as error:
        raise invalid(field, f"{path}: {error.strerror}") from None
    if size > bytes_max:
        raise too_large(f"file {path}", size, bytes_max)
    return data


def _read_text(field: str, path: FilePath) -> str:
    """Reads UTF-8 or UTF-16, with or without a byte order mark, and strips each line."""
    data = read_file(field, path, _TEXT_BYTES_MAX)
    encoding = "utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    return "\n".join(line.strip() for line in data.decode(encoding, errors="replace").splitlines())


def parse_addresses(given: str | Iterable[str], *, has_tls: bool) -> list[str]:
    """Returns the distinct addresses as `HOST:PORT`."""
    addresses = []
    for text in given.split(",") if isinstance(given, str) else given:
        match = _ADDRESS.fullmatch(text.strip()) if isinstance(text, str) else None
        if match is None or not 0 < (port := int(match["port"] or _DEFAULT_PORT)) < 1 << 16:
            raise invalid("addresses", f"{text!r} is not HOST:PORT")
        if match["scheme"] == "https://" and not has_tls:
            raise invalid("addresses", f"{text!r} requires `tls`")
        addresses.append(f"{match['host']}:{port}")
    if not addresses:
        raise invalid("addresses", "at least one is required")
    return list(dict.fromkeys(addresses))


def _tls_files(tls: FilePath | Tls) -> Tls:
    if not isinstance(tls, str | os.PathLike | Tls):
        raise invalid("tls", "it must be a directory of certificates, a `Tls`, or None for plaintext")
    if isinstance(tls, Tls):
        return tls
    ca, cert, key = (Path(tls, name) for name in ("ca.crt", "tls.crt", "tls.key"))
    return Tls(ca, cert, key) if os.path.exists(cert) else Tls(ca)


def _credentials(tls: Tls) -> grpc.ChannelCredentials:
    authority = _pem(tls.ca, "CERTIFICATE")
    if tls.cert is None and tls.key is None:
        return grpc.ssl_channel_credentials(authority)
    if tls.cert is None or tls.key is None:
        raise invalid("tls", "`cert` and `key` must be given together")
    return grpc.ssl_channel_credentials(
        authority, _pem(tls.key, "PRIVATE KEY"), _pem(tls.cert, "CERTIFICATE")
    )


def _tls_context(tls: Tls) -> ssl.SSLContext | None:
    """Returns the same credentials for pipelines, or None if OpenSSL cannot read the files as they are."""
    # A named pipe could not be read a second time.
    if not all(path is None or os.path.isfile(path) for path in (tls.ca, tls.cert, tls.key)):
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    try:
        context.load_verify_locations(tls.ca)
        if tls.cert is not None:
            context.load_cert_chain(tls.cert, tls.key, password="")
    except OSError:
        return None
    return context


def _pem(path: FilePath, kind: str) -> bytes:
    """Returns a file's PEM blocks of one kind. gRPC would report their absence only as a failed handshake."""
    blocks = _PEM_BLOCK.finditer(_read_text("tls", path))
    wanted = [block[0] for block in blocks if block[1].endswith(kind) and "ENCRYPTED" not in block[1]]
    if not wanted:
        raise invalid("tls", f"{path}: no unencrypted {kind.lower()} in PEM format found")
    return "\n".join([*wanted, ""]).encode()


def _token(token: str | os.PathLike[str]) -> str:
    if not isinstance(token, str | os.PathLike):
        raise invalid("token", f"expected str or Path, not {type(token).__name__}")
    text = (token if isinstance(token, str) else _read_text("token", token)).lstrip("\ufeff").strip()
    if not re.fullmatch(r"[!-~]{1,256}", text):
        raise invalid("token", "not a valid access token; `merganser user add` prints one")
    return text
