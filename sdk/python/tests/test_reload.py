"""Credential files that change while a client is running."""

import os
import ssl
import subprocess

from assent_tx._settings import Settings


def test_an_added_ca_is_trusted(tmp_path, monkeypatch):
    secure, trusted = tmp_path / "secure", tmp_path / "trusted.pem"
    subprocess.run([os.environ["ASSENT_BIN"], "secure", "init", secure, "--nodes", "n1=127.0.0.1"], check=True)
    old, new = ((secure / name).read_text() for name in ("ca.pem", "peer-ca.pem"))
    trusted.write_text(old)
    monkeypatch.setenv("ASSENT_ENDPOINTS_CA", str(trusted))
    settings = Settings(["https://127.0.0.1:1"], None, None)
    for content, expected in (old[:100], [old]), (old + new, [old, new]):
        trusted.write_text(content)
        settings.credentials()
        loaded = settings.tls.get_ca_certs(binary_form=True)
        assert [ca for ca in (old, new) if ssl.PEM_cert_to_DER_cert(ca) in loaded] == expected


def test_each_failure_to_reload_is_logged_once(tmp_path, monkeypatch, caplog):
    token = tmp_path / "token"
    token.write_text("first")
    monkeypatch.setenv("ASSENT_TOKEN_FILE", str(token))
    settings = Settings(["http://127.0.0.1:1"], None, None)
    for content, warnings in ("", 1), ("\n", 1), ("second", 1), ("", 2):
        token.write_text(content)
        settings.credentials()
        assert [record.levelname for record in caplog.records] == ["WARNING"] * warnings
    assert "ASSENT_TOKEN_FILE" in caplog.text
