"""Addresses, certificates and tokens, as people write and save them."""

import grpc
import pytest

import merganser
from merganser._settings import Settings


def pem(kind):
    return f"-----BEGIN {kind}-----\nAAAA\nBB==\n-----END {kind}-----\n"


def test_addresses_are_a_list_or_separated_by_commas():
    assert Settings("a:1, http://b.c:2,[::1]:3,a:1", {}).addresses == ["a:1", "b.c:2", "[::1]:3"]
    assert Settings(["a:1", "b", "[::1]"], {}).addresses == ["a:1", "b:7401", "[::1]:7401"]


@pytest.mark.parametrize(
    "given", ["", [], "a:", "a:0", "a:65536", "::1:3", "a:1 b:2", "a:1/x", "https://a:1", [1]]
)
def test_a_bad_address_is_refused(given):
    with pytest.raises(merganser.InvalidArgument, match="`addresses`"):
        merganser.connect(given)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_may_be_saved_by_any_editor(tmp_path, monkeypatch, encoding):
    files = {"ca.crt": pem("CERTIFICATE"), "tls.key": pem("PRIVATE KEY"), "tls.crt": pem("CERTIFICATE")}
    for name, text in {**files, "token": "\nmerganser_00ff \n"}.items():
        (tmp_path / name).write_text(text, encoding, newline="\r\n")
    monkeypatch.setattr(grpc, "ssl_channel_credentials", lambda *pems: [data.decode() for data in pems])
    settings = Settings("a:1", {"tls": tmp_path, "token": tmp_path / "token"})
    assert settings.credentials == list(files.values())
    assert ("authorization", "Bearer merganser_00ff") in settings.headers


def test_an_unusable_certificate_file_is_named(tmp_path):
    ca, key = tmp_path / "ca.crt", tmp_path / "tls.key"
    with pytest.raises(merganser.InvalidArgument, match=r"ca\.crt: No such file"):
        merganser.connect("a:1", tls=tmp_path)
    with pytest.raises(merganser.InvalidArgument, match="directory of certificates"):
        merganser.connect("a:1", tls=True)
    ca.write_text(pem("CERTIFICATE"))
    key.write_text(pem("ENCRYPTED PRIVATE KEY"))
    with pytest.raises(merganser.InvalidArgument, match=r"tls\.key: no unencrypted private key"):
        merganser.connect("a:1", tls=merganser.Tls(ca, cert=ca, key=key))
    with pytest.raises(merganser.InvalidArgument, match="together"):
        merganser.connect("a:1", tls=merganser.Tls(ca, cert=ca))


@pytest.mark.parametrize(
    "token", ["", "secret words", "secret\r\nheader: x", "secret-é", "secret" * 50, b"secret"]
)
def test_a_bad_token_is_refused_and_not_repeated(token):
    with pytest.raises(merganser.InvalidArgument, match="`token`") as raised:
        merganser.connect("a:1", token=token)
    assert "secret" not in str(raised.value)
