"""Runs aiosmtpd on a loopback port, prints the port, and exits when stdin is closed."""

import asyncio
import base64
import json
import os
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult

options = json.loads(sys.stdin.readline())


class Handler:
    async def handle_RCPT(self, server, session, envelope, address, rcpt_options):
        reply = (options["Replies"] or {}).get(address) or (options["Once"] or {}).pop(address, None)
        if not reply:
            envelope.rcpt_tos.append(address)
        return reply or "250 OK"

    async def handle_DATA(self, server, session, envelope):
        reply = (options["Replies"] or {}).get("DATA")
        if reply:
            return reply
        raw = base64.b64encode(envelope.original_content).decode()
        with open("messages", "a") as f:
            print(json.dumps({"From": envelope.mail_from, "To": envelope.rcpt_tos, "Raw": raw}), file=f)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    if (data.login.decode(), data.password.decode()) == (options["User"], options["Password"]):
        return AuthResult(success=True)
    return AuthResult(success=False, handled=False, message=(options["Replies"] or {}).get("AUTH", "535 5.7.8 wrong password ") + data.password.hex())


async def main():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("cert.pem", "key.pem")
    starttls = options["Scheme"] == "smtp"

    def session():
        return SMTP(
            Handler(), hostname="localhost", tls_context=context if starttls else None, require_starttls=starttls,
            authenticator=authenticate, auth_required=bool(options["User"]), auth_require_tls=starttls,
            auth_exclude_mechanism=options["Without"],
        )

    loop = asyncio.get_running_loop()
    server = await loop.create_server(session, "127.0.0.1", options["Port"], ssl=context if options["Scheme"] == "smtps" else None)
    print(server.sockets[0].getsockname()[1], flush=True)
    await loop.run_in_executor(None, sys.stdin.read)
    os._exit(0)


asyncio.run(main())
