//go:build lab && linux

package lab_test

// peerScript is one end of a TCP connection: peer.py listen|dial PORT ACTION...
const peerScript = `import socket, sys
mode, port, *actions = sys.argv[1:]
address = ("127.0.0.1", int(port))
if mode == "listen":
    server = socket.create_server(address)
    print("ready", flush=True)
    conn = server.accept()[0]
else:
    conn = socket.create_connection(address)
for action in actions:
    if action == "send":
        conn.sendall(b"x" * 10000)
    elif action == "shut":
        conn.shutdown(socket.SHUT_WR)
    else:
        print(mode, "read", len(conn.makefile("rb").read()), flush=True)
`

const (
	peer      = "python3 /opt/peer.py "
	pamAccess = "echo 'account required pam_access.so' >>/etc/pam.d/sshd; "
	upload    = "echo data >x; scp x h:"
	rejected  = `^exit 255\nstdout: \n.*server:\n[^\n]*\n./deploy [^\n]*\n$` // the login failed and wrote no file

	// interrupt follows an ssh command: it kills the client once the command has printed something.
	interrupt = ` </dev/null >out & until [ -s out ]; do sleep .1; done; disown; kill -9 $!; sleep 3`
)

func sftpBatch(commands string) string { return "sftp -b - h <<END\n" + commands + "\nEND" }

var sshCases = []sshCase{
	// Login policy
	{name: "expired account", setup: "chage -E 1 deploy", run: "ssh h touch x", want: rejected, denial: "account has expired"},
	{name: "expired account, scp", setup: "chage -E 1 deploy", run: upload, want: rejected, denial: "account has expired"},
	{name: "expired account, forward", setup: "chage -E 1 deploy", run: "ssh -N -L 7000:localhost:22 h", want: rejected, denial: "account has expired"},
	{name: "expired password", setup: "chage -d 0 deploy", run: "ssh h touch x || exit 255", want: rejected, denial: "change your password"},
	{name: "locked password", setup: "passwd -l deploy", run: "ssh h id -un", want: "stdout: deploy"},
	{name: "pam_access", setup: pamAccess + "echo -:deploy:ALL >/etc/security/access.conf", run: "ssh h touch x", want: rejected, denial: "rejects deploy"},
	{
		name: "pam_access, local only", setup: pamAccess + "echo -:deploy:ALL EXCEPT LOCAL >/etc/security/access.conf",
		run: "ssh h touch x", want: rejected, denial: "rejects deploy",
	},
	{
		name: "pam_access, by address", setup: pamAccess + `printf "+:deploy:$CLIENT\n-:ALL:ALL\n" >/etc/security/access.conf`,
		run: "ssh h id -un", want: "stdout: deploy",
	},
	{name: "nologin file", setup: "echo back at noon >/etc/nologin", run: "ssh h touch x", want: rejected, denial: "back at noon"},
	{name: "missing shell", setup: "usermod -s /bin/absent deploy", run: "ssh -o BatchMode=yes h touch x", want: rejected, denial: "/bin/absent does not exist"},
	{name: "nologin shell", setup: "usermod -s /usr/sbin/nologin deploy", run: "ssh h touch x", want: "^exit 1\nstdout: This account"},
	{name: "nologin shell, scp", setup: "usermod -s /usr/sbin/nologin deploy", run: upload, want: rejected},
	{name: "git-shell, scp", setup: "usermod -s /usr/bin/git-shell deploy", run: upload + " 2>/dev/null", want: rejected},
	{
		name: "git-shell, git", setup: "su deploy -c 'git init -q --bare r'; usermod -s /usr/bin/git-shell deploy",
		run: "git ls-remote h:r", want: "^exit 0",
	},
	{
		name: "pam_umask", setup: "echo session optional pam_umask.so umask=0077 nousergroups >>/etc/pam.d/common-session",
		run: "ssh h umask; " + upload, want: "0077.*deploy/x -rw-------",
	},
	{
		name: "pam_mkhomedir", setup: "rmdir $PWD; echo session required pam_mkhomedir.so >>/etc/pam.d/common-session",
		run: "ssh h pwd", want: "stdout: /home/deploy.*bashrc",
	},
	{
		name: "pam_systemd", want: "/run/user/4000\nRemote=yes\nRemoteHost=10.77.0.1\n",
		run: `ssh h 'ls -d $XDG_RUNTIME_DIR; loginctl show-session $XDG_SESSION_ID -p Remote -p RemoteHost -p Class -p Type'`,
	},
	{
		name: "pam_limits", setup: `printf 'deploy soft nofile 123\ndeploy hard nofile 456\ndeploy - nproc 50\n' >/etc/security/limits.conf`,
		run: "ssh h 'ulimit -Sn; ulimit -Hn; ulimit -u'", want: "123\n456\n50\n",
	},
	{name: "pam_env", setup: "echo 'SITE DEFAULT=@{PAM_USER}' >/etc/security/pam_env.conf", run: "ssh h 'echo $SITE'", want: "stdout: deploy"},
	{
		name: "PAM session is closed", want: "open_session\n.*close_session\n",
		setup: `echo 'session required pam_exec.so log=/tmp/pam /usr/bin/printenv PAM_TYPE' >>/etc/pam.d/sshd; install -m 644 /dev/null /tmp/pam`,
		run:   "ssh h true; sleep 1; ssh h grep session /tmp/pam",
	},
	{name: "missing home", setup: "rmdir $PWD", run: "ssh h pwd", want: "stdout: /\n\nstderr: Could not chdir"},
	{
		name: "process state", want: "Uid:\t4000\t4000\t4000\t4000",
		run: `ssh h 'grep -E "^(Uid|Gid|Groups|CapEff|SigIgn|SigBlk|Umask|NoNewPrivs)" /proc/self/status; ls /proc/self/fd; echo $0 $SHLVL'`,
	},
	{name: "environment", run: "LC_TIME=C ssh -o SendEnv=LC_TIME h env | cut -d= -f1 | grep -vE '^FLEET_(SESSION|PROCESS)$' | sort", want: "LC_TIME.*SSH_CONNECTION"},
	{name: "login shell", run: `echo 'echo $0' | ssh -T h`, want: "stdout: -bash"},

	// Streams
	{name: "streams and status", run: `printf 'a\0\377' | ssh h 'tee x | od -An -tx1; echo e >&2; exit 3'`, want: "^exit 3\nstdout:  61 00 ff\n\nstderr: e\n"},
	{name: "command that is not UTF-8", run: `ssh h $'echo \377 | od -An -tx1'`, want: "ff 0a"},
	{name: "late output", run: "ssh h 'exec > >(sleep 3; cat); echo result'", want: "^exit 0\nstdout: result"},
	{name: "output after a long silence", run: "ssh h '(sleep 12; echo result) &'", want: "^exit 0\nstdout: result"},
	{name: "detached daemon", run: "ssh h 'nohup sleep 100 >/dev/null 2>&1 &'", want: "^exit 0"},
	{name: "slow reader", run: "ssh h head -c 5000000 /dev/zero | (sleep 3; wc -c)", want: "5000000"},
	{name: "slow reader, terminal", run: "ssh -qntt h head -c 2200000 /dev/zero | (sleep 3; wc -c)", want: "2200000"},
	{name: "reader leaves", run: "ssh h yes | head -1; exit $PIPESTATUS", want: "^exit 255\nstdout: y\n"},
	{name: "output closed early", run: "ssh -n h 'exec >/dev/null 2>&1; sleep 1; exit 3'", want: "^exit 3"},
	{name: "endless input", run: "yes | ssh h head -1", want: "^exit 0\nstdout: y\n"},
	{name: "terminal", run: `ssh -qntt h 'stat -c "%U %G" $SSH_TTY; echo e >/dev/stderr; nohup sleep 100 & sleep .5; exit 4'`, want: "^exit 4\nstdout: deploy tty\r\ne\r\n"},
	{name: "dev stderr", run: "echo i | ssh h 'cat /dev/stdin >/dev/stdout; echo e >/dev/stderr'", want: "stdout: i\n\nstderr: e\n"},
	{name: "exit-signal", run: `ssh -v h 'kill -TERM $$' 2>&1 | grep -o 'rtype exit-[a-z]*'; exit $PIPESTATUS`, want: "^exit 255\nstdout: rtype exit-signal\n\n"},
	{name: "exit 143", run: "ssh h exit 143", want: "^exit 143"},
	{name: "client dies", run: "ssh h 'echo; sleep 1; touch survived'" + interrupt, want: "deploy/survived"},
	{
		name: "client dies, terminal", want: "deploy/hup.*deploy/survived",
		run: `ssh -tt h 'trap "touch hup" HUP; (trap "" HUP; echo; sleep 1; touch survived) & wait'` + interrupt,
	},
	{name: "multiplexing", run: "ssh -MfN -S m h; ssh -S m h echo 1; ssh -S m h exit 2; echo $?; ssh -S m -O exit h; sleep .5", want: "stdout: 1\n2\n"},

	// Forwarding
	{
		name: "target half-closes", want: "listen read 10000",
		run: "ssh -L 7000:127.0.0.1:7001 h " + peer + "listen 7001 shut read | { read; " + peer + "dial 7000 read send; cat; }",
	},
	{
		name: "client half-closes", want: "dial read 10000",
		run: "ssh -L 7000:127.0.0.1:7001 h " + peer + "listen 7001 read send | { read; " + peer + "dial 7000 shut read; cat; }",
	},
	{
		name: "remote forward", want: "dial read 10000\nlisten read 10000",
		run: peer + "listen 7000 read send | { read; ssh -n -R 7001:127.0.0.1:7000 h " + peer + "dial 7001 send shut read; cat; }",
	},
	{name: "remote forward stays on loopback", run: "ssh -R 0.0.0.0:7002:localhost:1 h ss -Hltn sport 7002 | awk '{print $4}' | sort", want: "127.0.0.1:7002"},
	{name: "remote forward, privileged port", run: "ssh -N -o ExitOnForwardFailure=yes -R 80:localhost:1 h", want: "^exit 255.*forwarding failed"},
	{name: "remote forward, socket", run: "ssh -R /home/deploy/s:localhost:1 h 'stat -c %A:%U s; rm s'", want: "srw-------:deploy"},
	{
		name: "agent forwarding", want: "lab-key.*drwx------:deploy",
		run: `ssh-agent sh -c 'ssh-add -q; ssh -A h "ssh-add -l; stat -c %A:%U \${SSH_AUTH_SOCK%/*}"'`,
	},

	// Files
	{name: "rmdir of a file", setup: "touch f", run: sftpBatch("rmdir f"), want: "^exit 1.*deploy/f "},
	{name: "rm of a directory", setup: "mkdir d", run: sftpBatch("rm d"), want: "^exit 1.*deploy/d "},
	{name: "cd through a symlink", setup: "mkdir -p a/b; ln -s a/b l", run: sftpBatch("cd l\ncd ..\npwd"), want: "directory: /home/deploy/a\n"},
	{name: "scp to another home", run: "echo data >x; scp x root@h:~deploy/", want: "deploy/x -rw-r--r-- root"},
	{name: "denied write", run: upload + "/etc/", want: "^exit 1.*Permission denied"},
	{name: "scp of a tree", run: "mkdir -m 750 d; echo 1 >'d/a b'; chmod 604 d/*; scp -rp d h: && scp -r h:d e && scp -O -r d h:old", want: "^exit 0.*e/a b.*old/a b"},
	{name: "rsync", run: "mkdir d; echo 1 >d/f; ln -s f d/l; rsync -a d h:", want: "^exit 0.*deploy/d/l l"},
}
