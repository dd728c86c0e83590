"""OpenLDAP on loopback, with Active Directory's flag for disabled accounts and a referral in every search."""

import base64
import os
import subprocess
from pathlib import Path

from harness import BIN, ROOT, free_port, run, until

PACKAGE = ROOT / "target" / "ci-slapd"
BASE = "dc=example,dc=org"
PEOPLE = f"ou=People,{BASE}"
GROUPS = f"ou=Groups,{BASE}"
LOOKUP = (f"cn=lookup,{BASE}", "lookup-password")
PASSWORD = "pass wörd&+=%"


class Slapd:
    """Only the lookup account can search. A bind with an empty password succeeds, as in Active Directory."""

    def __init__(self, directory: Path, *database_settings: str) -> None:
        self.dir = directory
        self.port = free_port()
        self.tls_port = free_port()
        (directory / "db").mkdir(parents=True)
        self.ca = Path(run(BIN / "testbed", "certs", "--dir", directory / "certs").stdout.strip())
        lines = [
            *(f"include {PACKAGE}/etc/ldap/schema/{name}.schema" for name in ("core", "cosine", "nis")),
            *(
                f"attributetype ( 2.999.{number} NAME '{name}' SUP description )"
                for number, name in enumerate(("accountExpires", "krbPrincipalExpiration", "nsAccountLock"))
            ),
            "attributetype ( 1.2.840.113556.1.4.8 NAME 'userAccountControl'",
            " EQUALITY integerMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )",
            f"modulepath {PACKAGE}/usr/lib/ldap",
            "moduleload back_mdb.so",
            "moduleload ppolicy.so",
            "allow bind_anon_dn",
            f"TLSCertificateFile {directory}/certs/public.crt",
            f"TLSCertificateKeyFile {directory}/certs/private.key",
            "database mdb",
            "dbnosync",
            f"suffix {BASE}",
            f"rootdn {LOOKUP[0]}",
            f"rootpw {LOOKUP[1]}",
            f"directory {directory}/db",
            *database_settings,
            "access to * by anonymous auth",
        ]
        (directory / "slapd.conf").write_text("\n".join(lines) + "\n")
        self.start()
        self.add(BASE, "organization", o="Example")
        self.add(PEOPLE, "organizationalUnit")
        self.add(GROUPS, "organizationalUnit")
        for parent in (PEOPLE, GROUPS):
            self.add(f"ou=Far,{parent}", "referral", ref=f"ldap://127.0.0.1:{self.port}/dc=far")

    def start(self) -> None:
        urls = f"ldap://127.0.0.1:{self.port} ldaps://127.0.0.1:{self.tls_port}"
        command = [f"{PACKAGE}/usr/sbin/slapd", "-d", "none", "-f", f"{self.dir}/slapd.conf", "-h", urls]
        env = os.environ | {"LD_LIBRARY_PATH": str(next(PACKAGE.glob("usr/lib/*-linux-gnu")))}
        with (self.dir / "log").open("w") as log:
            self.process = subprocess.Popen(command, env=env, stdout=log, stderr=log)

        def is_ready() -> bool:
            assert self.process.poll() is None, (self.dir / "log").read_text()
            return run("ldapwhoami", *self.client_options(), check=False).returncode == 0

        until("slapd should be ready", is_ready)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def client_options(self) -> list[str]:
        return ["-x", "-H", f"ldap://127.0.0.1:{self.port}", "-D", LOOKUP[0], "-w", LOOKUP[1]]

    def change(self, dn: str, operation: str, **attributes: str) -> None:
        def line(name: str, value: str) -> str:
            return f"{name}:: {base64.b64encode(value.encode()).decode()}\n"

        ldif = f"{line('dn', dn)}changetype: {operation}\n" + "".join(line(*pair) for pair in attributes.items())
        run("ldapmodify", *self.client_options(), input=ldif)

    def add(self, dn: str, kind: str, **attributes: str) -> str:
        self.change(dn, f"add\nobjectClass: {kind}\nobjectClass: extensibleObject", **attributes)
        return dn

    def replace(self, dn: str, attribute: str, value: str) -> None:
        self.change(dn, f"modify\nreplace: {attribute}", **{attribute: value})

    def move(self, dn: str, new: str) -> str:
        rdn, parent = new.split(",", 1)
        run("ldapmodrdn", *self.client_options(), "-r", "-s", parent, dn, rdn)
        return new

    def add_user(self, uid: str, cn: str = "") -> str:
        dn = f"cn={cn or uid.title()},{PEOPLE}"
        return self.add(dn, "person", sn=uid, uid=uid, userPassword=PASSWORD, userAccountControl="512")

    def add_group(self, name: str, member: str) -> str:
        return self.add(f"cn={name},{GROUPS}", "groupOfNames", member=member)

    def settings(self, prefix: str = "MINIO_IDENTITY_LDAP_", **changes: str) -> dict[str, str]:
        settings = {
            "SERVER_ADDR": f"127.0.0.1:{self.port}",
            "SERVER_INSECURE": "on",
            "LOOKUP_BIND_DN": LOOKUP[0],
            "LOOKUP_BIND_PASSWORD": LOOKUP[1],
            "USER_DN_SEARCH_BASE_DN": PEOPLE,
            "USER_DN_SEARCH_FILTER": "(&(uid=%s)(!(userAccountControl:1.2.840.113556.1.4.803:=2)))",
            "GROUP_SEARCH_BASE_DN": GROUPS,
            "GROUP_SEARCH_FILTER": "(&(objectClass=groupOfNames)(member=%d))",
        }
        return {prefix + name: value for name, value in (settings | changes).items() if value}
