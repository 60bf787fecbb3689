"""Runs a program inside a PAM session: pam.py SERVICE CONTEXT USER UID GID GROUPS HOST PROGRAM ARG...

A static binary cannot load libpam, and neither su nor runuser lets the caller choose
the service or name the remote host. This script makes the calls that sshd makes.
If CONTEXT is not empty, it makes them in that SELinux context, and PROGRAM starts as USER
in the context that PAM chose. Otherwise PROGRAM starts as root, with USER's groups, and
drops its privileges itself.
GROUPS is empty, or replaces USER's groups with these names, separated by colons.
It needs Python 3.6 or later.
"""

import os
import sys

sys.tracebacklimit = 0  # the user sees only the start of an error

# Exit codes; see methods_unix.go.
UNAVAILABLE, DENIED = 69, 77

GATE = 3  # a descriptor; see process.Spec.WaitsAtGate

try:
    import ctypes as c

    libc = c.CDLL(None)
    pam = c.CDLL("libpam.so.0", c.RTLD_GLOBAL)
except (ImportError, OSError):
    sys.exit(UNAVAILABLE)

PAM_TTY, PAM_RHOST = 3, 4
PAM_ERROR_MSG, PAM_TEXT_INFO = 3, 4
PAM_ESTABLISH_CRED, PAM_DELETE_CRED, PAM_SILENT = 0x2, 0x4, 0x8000
PAM_CONV_ERR = 19
SIGHUP, SIGINT, SIGTERM, SIG_IGN = 1, 2, 15, 1

libc.calloc.restype = c.c_void_p
libc.calloc.argtypes = [c.c_size_t, c.c_size_t]
pam.pam_strerror.restype = c.c_char_p
pam.pam_getenvlist.restype = c.POINTER(c.c_char_p)


class Message(c.Structure):
    _fields_ = [("style", c.c_int), ("text", c.c_char_p)]


Converse = c.CFUNCTYPE(c.c_int, c.c_int, c.c_void_p, c.c_void_p, c.c_void_p)


class Conversation(c.Structure):
    _fields_ = [("converse", Converse), ("data", c.c_void_p)]


notices: "list[bytes]" = []


def converse(count: int, messages: int, responses: int, _: int) -> int:
    """Collects the modules' messages and refuses their prompts."""
    for i in range(count):
        message = c.cast(messages, c.POINTER(c.POINTER(Message)))[i].contents
        if message.style not in (PAM_ERROR_MSG, PAM_TEXT_INFO):
            return PAM_CONV_ERR
        notices.append(message.text or b"")
    if responses:
        c.c_void_p.from_address(responses).value = libc.calloc(count, 2 * c.sizeof(c.c_void_p))
    return 0


def check(handle: c.c_void_p, status: int) -> None:
    if status != 0:
        os.write(2, b" ".join(notices) or pam.pam_strerror(handle, status))
        pam.pam_end(handle, status)
        sys.exit(DENIED)


def environment(handle: c.c_void_p) -> "dict[bytes, bytes]":
    """The account can set PAM's variables, so a prefix makes them inert for root."""
    env = {k: v for k, v in os.environb.items() if k.startswith(b"FLEET_")}
    for entry in pam.pam_getenvlist(handle) or []:
        if entry is None:
            break
        name, _, value = entry.partition(b"=")
        env[b"FLEET_PAM_" + name] = value
    return env


def wait_at_gate() -> None:
    """Blocks until the agent has journaled this process and moved it into the session's cgroups."""
    if not os.read(GATE, 1):
        sys.exit("the agent abandoned the login")
    os.close(GATE)


def enter_selinux_context(context: str) -> None:
    """SELinux policies let only login programs switch to a user's context."""
    try:
        if c.CDLL("libselinux.so.1").setcon(context.encode()) != 0:
            sys.exit(UNAVAILABLE)
    except OSError:
        sys.exit(UNAVAILABLE)


def keep_selinux_context() -> None:
    try:
        c.CDLL("libselinux.so.1", os.RTLD_NOLOAD).setexeccon(None)
    except OSError:
        pass  # pam_selinux was not loaded


def set_groups(user: str, gid: int, groups: str) -> None:
    if not groups:
        os.initgroups(user, gid)
        return

    import grp  # only here, because a user is waiting for most logins

    os.setgroups([grp.getgrnam(name).gr_gid for name in groups.split(":")])


def main(service: str, context: str, user: str, uid: str, gid: str, groups: str, host: str, program: str, *args: str) -> int:
    wait_at_gate()

    name, conversation, handle = b"fleet-login", Conversation(Converse(converse), None), c.c_void_p()
    if context:  # after creating the callback, which needs executable memory
        enter_selinux_context(context)
    libc.openlog(name, 1, 0)  # LOG_PID
    check(handle, pam.pam_start(os.fsencode(service), os.fsencode(user), c.byref(conversation), c.byref(handle)))
    check(handle, pam.pam_set_item(handle, PAM_TTY, b"ssh"))
    check(handle, pam.pam_set_item(handle, PAM_RHOST, os.fsencode(host)))
    if uid != "0":
        check(handle, pam.pam_acct_mgmt(handle, 0))
    notices.clear()
    set_groups(user, int(gid), groups)
    pam.pam_setcred(handle, PAM_ESTABLISH_CRED)  # may fail, as PAM did not authenticate
    check(handle, pam.pam_open_session(handle, PAM_SILENT))
    if not context:
        keep_selinux_context()

    child = os.fork()
    if child == 0:
        if context:  # a confined user may not change IDs
            del os.environ["FLEET_LOGIN_ACCOUNT"]
            os.setgid(int(gid))
            os.setuid(int(uid))
        os.execve(program, ["fleet", *args], environment(handle))
    os.dup2(1, 0)  # only the child holds the connection to the agent
    for number in (SIGHUP, SIGINT, SIGTERM):
        libc.signal(number, c.c_void_p(SIG_IGN))
    _, status = os.waitpid(child, 0)
    pam.pam_close_session(handle, PAM_SILENT)
    pam.pam_end(handle, pam.pam_setcred(handle, PAM_DELETE_CRED))
    return min(status, 1)


sys.exit(main(*sys.argv[1:]))
