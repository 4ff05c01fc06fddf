"""Test the accepted values and the error messages of the five PROXMOX_* variables."""

import os
import ssl
from base64 import b64encode
from dataclasses import replace
from itertools import product
from pathlib import Path
from threading import Thread

import pytest
from dotenv import dotenv_values

from src.models import ProxmoxError
from src.settings import PROJECT, Settings
from tests.support.cluster import build_environ
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Call, Patch
from tests.support.outcomes import Outcome
from tests.support.secret import SECRET

URL, USER, TOKEN_ID, TOKEN_SECRET, VERIFY_SSL = VARIABLE_NAMES = list(build_environ(*"12345"))
VALID_SETTINGS = build_environ("https://pve.lan:8006", "mcp@pve", "mcp-token", SECRET)

INVALID_SETTINGS = {
    "nothing is set": dict.fromkeys(VARIABLE_NAMES, ""),
    "an http:// URL": {URL: "http://pve.lan:8006"},
    "an umlaut in the host name": {URL: "https://b\u00fcro.example.com"},
    "one of two URLs uses http://": {URL: "https://pve1.lan, http://pve2.lan:8006"},
    "the secret in place of the URL": {URL: SECRET},
    "an IPv6 address without brackets": {URL: "https://fd00::10:8006"},
    "a port that is out of range": {URL: "https://pve.lan:80066"},
    "a user without a realm": {USER: "root"},
    "a user with an invisible character": {USER: "root\u200b@pam"},
    "a variable that the client did not expand": {TOKEN_SECRET: "${SECRET}"},
    "a complete token that contains spaces": {TOKEN_ID: f"mcp@pve!t = {SECRET}"},
    "the secret and the token's name swapped": {
        TOKEN_ID: "abcdef78-1234-1234-1234-1234567890ab",
        TOKEN_SECRET: "mcp-token",
    },
    "the secret also used as the token's name": {
        TOKEN_ID: "mcp@pve!abcdef78-1234-1234-1234-1234567890ab",
        TOKEN_SECRET: "abcdef78-1234-1234-1234-1234567890ab",
    },
    "a CA file that does not exist": {VERIFY_SSL: "/pve-root-ca.pem"},
    "neither true nor false": {VERIFY_SSL: "none"},
    "the secret in place of the CA": {VERIFY_SSL: "12345678-1234-1234-1234-1234567890ab"},
    "a folder in place of the CA file": {VERIFY_SSL: "folder"},
    "an empty CA file": {VERIFY_SSL: "empty.pem"},
    "a truncated certificate": {VERIFY_SSL: "MIIFyTCCA7GgAwIBAgIUKvXSyiBmR0Ae8QZIFz" * 9},
    "a certificate wrapped by a terminal": {VERIFY_SSL: "LS0tLS1CRUdJTiBDRVJUSU"},
    "an unquoted multi-line certificate": {VERIFY_SSL: "-----BEGIN CERTIFICATE-----"},
    "a CA path in the home of an unknown user": {VERIFY_SSL: "~nobody-here/ca.pem"},
    "two mistakes": {USER: "", VERIFY_SSL: "~/ca.pem"},
}

# Which variables are set in the environment, the working directory's .env and the project's .env: A
# is the address, U the user and token name, and S the secret.
SOURCE_COMBINATIONS = [
    ("AUS", "AUS", "AUS"),
    ("AUS", "A", ""),
    ("", "AUS", "AUS"),
    ("", "AU", "AUS"),
    ("", "A", "US"),
    ("", "AU", ""),
    ("A", "AUS", ""),
    ("U", "AUS", ""),
    ("A", "US", ""),
    ("AU", "S", "AUS"),
    ("A", "", "US"),
    ("US", "", "A"),
    ("S", "AUS", "AUS"),
    ("S", "AUS", ""),
    ("US", "A", ""),
]
SETTINGS_SOURCES = ("environment", "folder", "project")

PARSED_URLS_BY_INPUT = {
    "https://pve.lan": ["https://pve.lan:8006"],
    "10.0.0.10": ["https://10.0.0.10:8006"],
    "pve1:8006, pve2.lan [fd00::5]": [
        "https://pve1:8006",
        "https://pve2.lan:8006",
        "https://[fd00::5]:8006",
    ],
    "https://pve.lan:8006/?console=kvm&vmid=100&node=pve1": ["https://pve.lan:8006"],
    "HTTPS://PVE.lan:443/": ["https://pve.lan:443"],
    "https://a/#v1:0; https://b;c.lan": ["https://a:8006", "https://b:8006", "https://c.lan:8006"],
    "https://pve.lan:8006/#v1:0:18:4:::::::2": ["https://pve.lan:8006"],  # copied from a browser
    # a real provider's host name, not a placeholder
    "https://static.9.8.7.6.clients.your-server.de": [
        "https://static.9.8.7.6.clients.your-server.de:8006"
    ],
    "https://[fd00::5]:8006": ["https://[fd00::5]:8006"],
    "https://proxy.lan:443/Lab/api2/json/": ["https://proxy.lan:443/Lab"],
    "https://a, https://a:8006/,https://b:443  https://c,": [
        "https://a:8006",
        "https://b:443",
        "https://c:8006",
    ],
}


def write_env_file(path: Path, values: dict[str, str], encoding: str = "utf-8") -> None:
    path.write_text("".join(f"{name}={value}\n" for name, value in values.items()), encoding)


def raise_permission_error(*_: object, **__: object) -> None:
    raise PermissionError(13, "Permission denied")


def test_a_token_name_may_be_a_uuid() -> None:
    """Programs that create tokens may use UUIDs as their names."""
    name, secret = (f"abcdef78-1234-1234-1234-{end * 12}" for end in "ab")
    assert (
        Settings.parse(VALID_SETTINGS | {TOKEN_ID: name, TOKEN_SECRET: secret}).token_name == name
    )


def test_each_invalid_setting_is_reported_with_its_fix(monkeypatch: Patch, tmp_path: Path) -> None:
    monkeypatch.setenv("HOME", "/home/you")
    (tmp_path / "folder").mkdir()
    (tmp_path / "empty.pem").touch()
    texts = []

    def add(title: str, changes: dict[str, str] | None = None) -> None:
        with pytest.raises(ProxmoxError) as caught:
            Settings.read() if changes is None else Settings.parse(VALID_SETTINGS | changes)
        texts.append(f"# {title}\n{caught.value}\n".replace(str(tmp_path), "/here"))

    for title, changes in INVALID_SETTINGS.items():
        add(title, changes)
    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", raise_permission_error)
        add("an unreadable CA file", {VERIFY_SSL: "/pve-root-ca.pem"})
    add("no .env")
    write_env_file(tmp_path / ".env", VALID_SETTINGS | {TOKEN_SECRET: ""})
    add(".env without the secret")
    (tmp_path / ".env").unlink()
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: 1)
        add("no .env in a container")
        for name, value in (VALID_SETTINGS | {TOKEN_SECRET: ""}).items():
            patch.setenv(name, value)
        add("--env-file without the secret")
    env_file = tmp_path / ".env"
    env_file.write_bytes((PROJECT / ".env.example").read_bytes())
    add("an unedited .env.example")
    env_file.rename(tmp_path / ".env.txt")
    add(".env.txt, as Notepad saves it")
    (tmp_path / ".env.txt").unlink()
    env_file.mkdir()
    add("a folder in place of .env")
    assert_golden_text("settings", "\n".join(texts))
    assert SECRET not in "".join(texts)


@pytest.mark.parametrize("value", PARSED_URLS_BY_INPUT)
def test_the_usual_forms_of_an_address_are_accepted(value: str) -> None:
    assert list(Settings.parse(VALID_SETTINGS | {URL: value}).urls) == PARSED_URLS_BY_INPUT[value]


def test_quotes_and_comments_are_stripped_from_values_passed_by_docker() -> None:
    given = VALID_SETTINGS | {VERIFY_SSL: "False"}
    expected = Settings.parse(given)
    for form in ('"{}"', "'{}' # lab", " {} # lab", "{}\r", "\u201c{}\u201d"):
        values = {name: form.format(value) for name, value in given.items()}
        assert Settings.parse(values) == expected
    assert SECRET not in repr(expected)


def test_a_variable_name_pasted_in_front_of_a_value_is_stripped(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    given = VALID_SETTINGS | {VERIFY_SSL: "false"}
    expected = Settings.parse(given)
    lines = {name: f"{name}={value}" for name, value in given.items()}
    for form in ("{}", "export {}", "'{}'", " {} # lab\r\n"):
        pasted = {name: form.format(line) for name, line in lines.items()}
        assert Settings.parse(pasted) == expected
        write_env_file(tmp_path / ".env", pasted)
        assert replace(Settings.read(), about="") == expected
    assert Settings.parse(dict.fromkeys(VARIABLE_NAMES, "\n".join(lines.values()))) == expected


def test_an_inline_ca_certificate_is_accepted_in_several_pasted_forms(
    fakepve_cafile: str, tmp_path: Path
) -> None:
    pem = Path(fakepve_cafile).read_text()
    first, *lines, last = pem.splitlines()
    escaped = pem.replace("\n", "\\n")
    on_one_line = ["".join(lines), " ".join([first, *lines, last]), escaped]
    on_one_line.append(b64encode(pem.encode()).decode())
    quoted = [f'"{escaped}"', f"'{escaped}'", f'"{pem}"']
    for text in (*on_one_line, *quoted, pem, pem.replace("\n", "\r\n")):
        assert Settings.parse(VALID_SETTINGS | {VERIFY_SSL: text}).ca == pem
    for text in (*on_one_line, *quoted):
        (tmp_path / ".env").write_text(f"{VERIFY_SSL}={text}\n")
        assert Settings.parse(VALID_SETTINGS | dotenv_values(tmp_path / ".env")).ca == pem
    assert Settings.parse(VALID_SETTINGS | {VERIFY_SSL: pem + pem}).ca == pem + pem


def test_a_user_in_the_token_id_overrides_proxmox_user() -> None:
    assert Settings.parse(VALID_SETTINGS | {TOKEN_ID: "root@pam!t"}).token_id == "root@pam!t"
    settings = Settings.parse(VALID_SETTINGS | {USER: "a!b@pve", TOKEN_ID: "a!b@pve!t"})
    assert (settings.user, settings.token_name) == ("a!b@pve", "t")


@pytest.mark.parametrize("name", [USER, TOKEN_ID, TOKEN_SECRET])
@pytest.mark.parametrize("prefix", ["", "PVEAPIToken=", "Authorization: PVEAPIToken="])
def test_a_whole_token_in_one_variable_is_enough(
    monkeypatch: Patch, tmp_path: Path, name: str, prefix: str
) -> None:
    values = {URL: VALID_SETTINGS[URL], name: f"{prefix}root@pam!mcp-token={SECRET}"}
    settings = Settings.parse(values)
    assert (settings.token_id, settings.token_secret) == ("root@pam!mcp-token", SECRET)
    write_env_file(
        tmp_path / ".env", VALID_SETTINGS | {URL: "https://other.lan", name: values[name]}
    )
    monkeypatch.setenv(URL, VALID_SETTINGS[URL])
    assert replace(Settings.read(), about="") == settings


def test_an_env_file_in_the_working_directory_cannot_set_the_url_for_an_exported_token(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    other = build_environ("https://other.lan", "a@pve", "t", "other-secret")
    set_variables_in_all_sources(
        monkeypatch, tmp_path, [{TOKEN_ID: f"root@pam!mcp-token={SECRET}"}, other, {}]
    )
    with pytest.raises(ProxmoxError, match="PROXMOX_URL is missing"):
        Settings.read()


def test_the_environment_overrides_the_env_file(monkeypatch: Patch, tmp_path: Path) -> None:
    write_env_file(tmp_path / ".env", VALID_SETTINGS)
    monkeypatch.setenv(TOKEN_ID, "environment")
    monkeypatch.setenv(TOKEN_SECRET, "")  # Compose passes unset variables as empty strings
    settings = Settings.read()
    assert (settings.token_id, settings.token_secret) == ("mcp@pve!environment", SECRET)


def set_variables_in_all_sources(
    monkeypatch: Patch, folder: Path, values: list[dict[str, str]]
) -> None:
    """Set variables in the environment, the working directory's .env and the project's .env."""
    for name in VARIABLE_NAMES:
        monkeypatch.setenv(name, values[0].get(name, ""))
    write_env_file(folder / ".env", values[1])
    (folder / "project").mkdir(exist_ok=True)
    monkeypatch.setattr("src.settings.PROJECT", folder / "project")
    write_env_file(folder / "project" / ".env", values[2])


def test_settings_from_several_sources_follow_the_precedence_rules(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    texts = []
    for combination in SOURCE_COMBINATIONS:
        values = []
        for letters, name in zip(combination, SETTINGS_SOURCES, strict=True):
            all_values = {"A": {URL: f"https://{name}"}, "S": {TOKEN_SECRET: name}}
            all_values["U"] = {USER: "mcp@pve", TOKEN_ID: "t"}
            values.append({k: v for letter in letters for k, v in all_values[letter].items()})
        set_variables_in_all_sources(monkeypatch, tmp_path, values)
        try:
            settings = Settings.read()
            text = f"{settings.urls[0]} gets the secret from the {settings.token_secret}. "
            text += settings.about
        except ProxmoxError as error:
            text = str(error)
        title = ", ".join(
            f"{n} {m or '-'}" for n, m in zip(SETTINGS_SOURCES, combination, strict=True)
        )
        texts.append(f"# {title}\n{text}\n".replace(str(tmp_path), "/here"))
    assert_golden_text("settings-mixtures", "\n".join(texts))


def test_an_env_file_in_the_working_directory_cannot_redirect_a_secret_set_elsewhere(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    used = set()
    for given in product(product((False, True), repeat=3), repeat=3):
        values = []
        for name, (has_url, has_secret, has_verify) in zip(SETTINGS_SOURCES, given, strict=True):
            source_values = (
                {USER: "mcp@pve", TOKEN_ID: "t"} if name != "folder" or has_secret else {}
            )
            source_values |= {URL: f"https://{name}"} if has_url else {}
            source_values |= {TOKEN_SECRET: name} if has_secret else {}
            source_values |= {VERIFY_SSL: str(name != "folder")} if has_verify else {}
            values.append(source_values)
        set_variables_in_all_sources(monkeypatch, tmp_path, values)
        try:
            settings = Settings.read()
        except ProxmoxError:
            continue
        used.add(settings.token_secret)
        if settings.token_secret != "folder":
            assert settings.urls != ("https://folder:8006",)
            assert settings.verify_ssl
    assert used == set(SETTINGS_SOURCES)


def test_another_programs_env_file_is_ignored(monkeypatch: Patch, tmp_path: Path) -> None:
    set_variables_in_all_sources(monkeypatch, tmp_path, [{}, {}, VALID_SETTINGS])
    for foreign in (
        b"DEBUG=1",
        b"PROXMOX_HOST=x\nA\0=\0",
        "# Clé".encode("latin-1"),
        b"PROXMOX_URL=https://other.lan",
    ):
        (tmp_path / ".env").write_bytes(foreign)
        assert Settings.read().urls == (VALID_SETTINGS[URL],)


def test_a_relative_ca_path_is_resolved_against_the_projects_env_file(
    fakepve_cafile: str, monkeypatch: Patch, tmp_path: Path
) -> None:
    set_variables_in_all_sources(
        monkeypatch, tmp_path, [{}, {}, VALID_SETTINGS | {VERIFY_SSL: "ca.pem"}]
    )
    (tmp_path / "ca.pem").write_text("another program's")
    pem = Path(fakepve_cafile).read_text()
    with pytest.raises(ProxmoxError, match=r"project/ca\.pem, but must be"):
        Settings.read()
    (tmp_path / "project" / "ca.pem").write_text(pem)
    assert Settings.read().ca.split() == pem.split()


@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "latin-1"]
)
def test_the_env_file_is_parsed_in_common_encodings_and_styles(
    monkeypatch: Patch, tmp_path: Path, encoding: str
) -> None:
    (tmp_path / "My Proxmox").mkdir()
    monkeypatch.chdir(tmp_path / "My Proxmox")
    lines = [f"{URL}=https://a, https://b", f"export {USER} = '{VALID_SETTINGS[USER]}' # Clé"]
    lines += [f'  {TOKEN_ID}="{VALID_SETTINGS[TOKEN_ID]}"  ', f"{TOKEN_SECRET}={SECRET}"]
    Path(".env").write_bytes("\r\n".join(lines).encode(encoding))
    settings = Settings.read()
    assert (*settings.urls, settings.token_id) == (
        "https://a:8006",
        "https://b:8006",
        "mcp@pve!mcp-token",
    )


def test_variable_names_may_be_lowercase_or_followed_by_a_colon(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    expected = Settings.parse(VALID_SETTINGS)
    assert (
        Settings.parse({name.lower(): value for name, value in VALID_SETTINGS.items()}) == expected
    )
    for form in ("{}: {}\n", '{}: "{}"\n', "{} :{}\n"):
        lines = [form.format(name, value) for name, value in VALID_SETTINGS.items()]
        (tmp_path / ".env").write_text("".join(lines), "utf-8-sig")
        assert replace(Settings.read(), about="") == expected
        (tmp_path / ".env").write_text("".join(lines).lower())
        assert Settings.read().urls == expected.urls
    monkeypatch.setenv(URL.lower(), "https://small.lan")
    monkeypatch.setenv(URL, "https://capital.lan")
    assert Settings.read().urls == ("https://capital.lan:8006",)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_ca_file_may_have_a_windows_path_and_encoding(
    fakepve_cafile: str, monkeypatch: Patch, tmp_path: Path, encoding: str
) -> None:
    pem = Path(fakepve_cafile).read_text()
    for path in (tmp_path / "My #1.pem", Path(r"C:\Users\bob\new.pem")):
        path.write_bytes(pem.replace("\n", "\r\n").encode(encoding))
        write_env_file(tmp_path / ".env", VALID_SETTINGS | {VERIFY_SSL: f'"{path}"'})
        assert Settings.read().ca.split() == pem.split()
        for form in ("{}", '"{}"', "'{}' # lab"):
            monkeypatch.setenv(VERIFY_SSL, form.format(path))
            assert Settings.read().ca.split() == pem.split()
        monkeypatch.delenv(VERIFY_SSL)


def test_a_value_in_a_windows_code_page_is_told_to_use_utf_8(
    fakepve_cafile: str, tmp_path: Path
) -> None:
    pem = Path(fakepve_cafile).read_text()
    (tmp_path / "B\u00fcro.pem").write_text(pem)
    values = VALID_SETTINGS | {VERIFY_SSL: "B\u00fcro.pem"}
    write_env_file(tmp_path / ".env", values, "cp1252")
    with pytest.raises(ProxmoxError, match=rf"{VERIFY_SSL} could not be decoded\. Save .* UTF-8"):
        Settings.read()
    write_env_file(tmp_path / ".env", values)
    assert Settings.read().ca == pem


def test_a_ca_file_may_be_der_encoded(fakepve_cafile: str, tmp_path: Path) -> None:
    pem = Path(fakepve_cafile).read_text()
    (tmp_path / "ca.cer").write_bytes(ssl.PEM_cert_to_DER_cert(pem))
    assert Settings.parse(VALID_SETTINGS | {VERIFY_SSL: str(tmp_path / "ca.cer")}).ca == pem


def test_curly_quotes_in_env_are_removed(tmp_path: Path) -> None:
    write_env_file(
        tmp_path / ".env", {name: f"\u201c{value}\u201d" for name, value in VALID_SETTINGS.items()}
    )
    assert Settings.read().urls == (VALID_SETTINGS[URL],)


@pytest.mark.parametrize("damage", ["{}...", "{}%", "<{}>", "S{}"])
def test_a_damaged_certificate_is_not_reported_as_a_path(
    fakepve_cafile: str, tmp_path: Path, damage: str
) -> None:
    encoded = b64encode(Path(fakepve_cafile).read_bytes()).decode()
    write_env_file(tmp_path / ".env", VALID_SETTINGS | {VERIFY_SSL: damage.format(encoded)})
    with pytest.raises(ProxmoxError, match="contains an incomplete or damaged certificate"):
        Settings.read()


def test_a_rich_text_env_file_gives_one_error_unless_it_is_not_needed(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    lines = "\\\n".join(f"{name}={value}" for name, value in VALID_SETTINGS.items())
    (tmp_path / ".env").write_text("{\\rtf1\\ansi\n\\f0\\fs24 \\cf0 " + lines + "}")
    with pytest.raises(ProxmoxError, match="Make Plain Text") as error:
        Settings.read()
    assert error.value.cause == f"The server is not configured. {tmp_path}/.env is rich text (RTF)."
    for name, value in VALID_SETTINGS.items():
        monkeypatch.setenv(name, value)
    assert Settings.read().urls == (VALID_SETTINGS[URL],)


def test_environment_variables_work_without_a_usable_env_file(
    monkeypatch: Patch, tmp_path: Path
) -> None:
    for name in (URL, USER, TOKEN_ID, TOKEN_SECRET):
        monkeypatch.setenv(name, VALID_SETTINGS[name])
    (tmp_path / ".env").write_text("PROXMOX_USER=a@pve\n", encoding="utf-16")
    assert Settings.read().verify_ssl
    (tmp_path / "gone").mkdir()
    monkeypatch.chdir(tmp_path / "gone")
    (tmp_path / "gone").rmdir()
    assert Settings.read().verify_ssl


def test_a_change_to_the_env_file_applies_to_the_next_call(
    configured: dict[str, str], call: Call, monkeypatch: Patch, tmp_path: Path
) -> None:
    for name in configured:
        monkeypatch.delenv(name)
    write_env_file(tmp_path / ".env", configured | {TOKEN_SECRET: "wrong"})
    assert "rejected the API token" in call("list_machines", expect=Outcome.ERROR).text
    write_env_file(tmp_path / ".env", configured)
    assert not call("list_machines").is_error


@pytest.mark.parametrize(
    ("secret", "has_form"), [(f"mcp@pvemcp-token={SECRET}", True), (f"{SECRET} x", False)]
)
def test_a_damaged_whole_token_is_told_its_form(secret: str, has_form: bool) -> None:
    with pytest.raises(ProxmoxError, match="PROXMOX_TOKEN_SECRET is malformed") as error:
        Settings.parse({"PROXMOX_URL": "https://pve.lan", "PROXMOX_TOKEN_SECRET": secret})
    assert ("user@realm!name=SECRET" in str(error.value)) is has_form
    assert SECRET not in str(error.value)


def test_a_secret_in_a_long_ca_path_is_redacted_although_the_path_is_cut() -> None:
    path = f"/certificates/token/abcdef78-1234-1234-1234-1234567890ab/{'folder/' * 10}ca.pem"
    with pytest.raises(ProxmoxError, match=r"is /certificates/token/\*\*\*/folder/.*\.\.\."):
        Settings.parse(VALID_SETTINGS | {VERIFY_SSL: path})


@pytest.mark.parametrize(
    ("words", "verifies"), [(["yes", "On", "1"], True), (["no", "OFF", "0"], False)]
)
def test_verify_ssl_accepts_the_usual_booleans(tmp_path, words, verifies):
    for word in words:
        write_env_file(tmp_path / ".env", VALID_SETTINGS | {VERIFY_SSL: word})
        assert Settings.read().verify_ssl is verifies
        assert Settings.parse(VALID_SETTINGS | {VERIFY_SSL: word}).verify_ssl is verifies


@pytest.fixture
def mounted_file(monkeypatch, tmp_path):
    """Provide the path of .env in a container that has no settings in its environment."""
    monkeypatch.setattr(os, "getpid", lambda: 1)
    for name in VARIABLE_NAMES:
        monkeypatch.delenv(name, raising=False)
    return tmp_path / ".env"


@pytest.mark.parametrize("cause", ["is a directory", "the container's user cannot read it"])
def test_an_unreadable_mount_is_named_until_the_environment_is_complete(
    monkeypatch, mounted_file, cause
):
    if cause == "is a directory":
        mounted_file.mkdir()
    else:  # no file mode stops root, which may run the tests
        write_env_file(mounted_file, VALID_SETTINGS)
        monkeypatch.setattr(Path, "open", raise_permission_error)
    for name, value in VALID_SETTINGS.items():
        with pytest.raises(ProxmoxError, match=f"{cause}.* --env-file"):
            Settings.read()
        monkeypatch.setenv(name, value)
    assert Settings.read().about == "Settings were read from the environment."


def test_a_mounted_file_without_settings_is_not_called_missing(mounted_file):
    mounted_file.touch()
    with pytest.raises(ProxmoxError, match=r"\.env was not used\..* set all variables"):
        Settings.read()


@pytest.fixture
def project(monkeypatch, tmp_path):
    """Provide a project folder that is not the working directory, and an empty environment."""
    for name in VARIABLE_NAMES:
        monkeypatch.delenv(name, raising=False)
    folder = tmp_path / "project"
    folder.mkdir()
    monkeypatch.setattr("src.settings.PROJECT", folder)
    return folder


@pytest.fixture
def foreign_pipe(monkeypatch, tmp_path, project):
    """Provide a pipe as the working directory's .env. Reading it fails instead of hanging."""
    pipe = tmp_path / ".env"
    os.mkfifo(pipe)
    open_file = Path.open

    def open_any_other_file(path, *args, **options):
        assert path != pipe, "opening a pipe without a writer would hang"
        return open_file(path, *args, **options)

    monkeypatch.setattr(Path, "open", open_any_other_file)
    monkeypatch.setenv(TOKEN_SECRET, SECRET)
    return pipe


@pytest.mark.usefixtures("foreign_pipe")
def test_another_programs_pipe_is_not_opened_if_the_environment_has_the_secret(monkeypatch):
    for name, value in VALID_SETTINGS.items():
        monkeypatch.setenv(name, value)
    assert Settings.read().about == "Settings were read from the environment."


@pytest.mark.parametrize("is_container", [False, True])
def test_incomplete_settings_are_explained_without_opening_the_pipe(
    monkeypatch, foreign_pipe, is_container
):
    monkeypatch.setattr(os, "getpid", lambda: 1 if is_container else 2)
    with pytest.raises(ProxmoxError, match="PROXMOX_URL is missing") as error:
        Settings.read()
    explanation = "the container's environment" if is_container else f"{foreign_pipe} was not used"
    assert explanation in str(error.value)


@pytest.mark.parametrize("place", ["working directory", "project"])
def test_a_pipe_can_supply_the_settings(monkeypatch, tmp_path, project, place):
    pipe = tmp_path / ".env"
    if place == "project":  # its file supplements a secret in the environment
        pipe = project / ".env"
        monkeypatch.chdir(project)
        monkeypatch.setenv(TOKEN_SECRET, SECRET)
    os.mkfifo(pipe)
    Thread(target=write_env_file, args=(pipe, VALID_SETTINGS), daemon=True).start()
    assert Settings.read().urls == (VALID_SETTINGS[URL],)


@pytest.mark.parametrize("separator", ["=", ": "])
def test_a_host_name_can_look_like_a_variable(tmp_path, separator):
    values = VALID_SETTINGS | {"PROXMOX_URL": "https://proxmox_1:8006"}
    lines = (f"{name}{separator}{value}" for name, value in values.items())
    (tmp_path / ".env").write_text("\r\n".join(lines), "utf-8-sig")
    assert Settings.read().urls == ("https://proxmox_1:8006",)


def test_the_token_id_can_supply_the_user(tmp_path):
    values = VALID_SETTINGS | {TOKEN_ID: "ops@pve!mcp-token"}
    del values[USER]
    write_env_file(tmp_path / ".env", values)
    assert Settings.read().token_id == "ops@pve!mcp-token"


def test_utf_16_that_was_added_to_an_env_file_is_refused(tmp_path):
    write_env_file(tmp_path / ".env", VALID_SETTINGS | {VERIFY_SSL: "false"})
    with (tmp_path / ".env").open("ab") as file:
        file.write(f"\n{VERIFY_SSL}=true\r\n".encode("utf-16-le"))
    with pytest.raises(ProxmoxError, match=r"\.env has null characters.* Save it as UTF-8"):
        Settings.read()


def test_utf_16_that_was_added_to_a_ca_file_is_refused(fakepve_cafile, tmp_path):
    pem = Path(fakepve_cafile).read_text()
    content = pem.encode() + pem.encode("utf-16-le")
    (tmp_path / "ca.pem").write_bytes(content)
    for value in (str(tmp_path / "ca.pem"), b64encode(content).decode()):
        with pytest.raises(ProxmoxError, match=r"has null characters.* [Ss]ave it as UTF-8"):
            Settings.parse(VALID_SETTINGS | {VERIFY_SSL: value})
