package sinks

// These tests run real servers. RSYSLOG_ROOT and SYSLOG_NG_ROOT name directories into which their
// packages and libraries were unpacked with dpkg -x, because the packages conflict.

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// syslogd is a server that writes "SEVERITY PROGRAM MSGID MESSAGE" lines to the file "out".
type syslogd struct {
	t              *testing.T
	root, lib, dir string
	addresses      map[string]string // by the placeholder for their port
	ca, cert, key  string            // the server's certificate, and the client's pair
	sent           int
}

func newSyslogd(t *testing.T, variable string) *syslogd {
	s := &syslogd{t: t, root: os.Getenv(variable), dir: t.TempDir(), addresses: map[string]string{}}
	if s.root == "" {
		t.Skip(variable + " is not set")
	}
	t.Parallel()
	libraries, _ := filepath.Glob(filepath.Join(s.root, "usr/lib/*-linux-gnu"))
	if len(libraries) != 1 {
		t.Fatalf("%s has no libraries", s.root)
	}
	s.lib = libraries[0]
	return s
}

// start writes the file "conf", and runs the server.
func (s *syslogd) start(conf, program string, args ...string) {
	for _, name := range []string{"UDP", "TCP", "TLS", "MUTUAL", "OCTETS"} {
		s.addresses[name] = testcheck.FreeAddress(s.t)
		conf = strings.ReplaceAll(conf, name, strings.Split(s.addresses[name], ":")[1])
	}
	var serverKey string
	s.ca, serverKey = selfSigned(s.t, "server")
	s.cert, s.key = selfSigned(s.t, "client")
	for name, text := range map[string]string{"conf": strings.ReplaceAll(conf, "DIR", s.dir), "cert": s.ca, "key": serverKey, "clients": s.cert} {
		testcheck.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
	}
	cmd := exec.Command(filepath.Join(s.root, "usr/sbin", program), args...)
	libraries := []string{s.lib, strings.Replace(s.lib, "/usr/lib/", "/lib/", 1), filepath.Join(s.root, "usr/lib/syslog-ng")}
	cmd.Env, cmd.Stderr = []string{"LD_LIBRARY_PATH=" + strings.Join(libraries, ":")}, s.t.Output()
	testcheck.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
}

// send delivers events that the server must accept.
func (s *syslogd) send(scheme, port, framing string) {
	s.t.Helper()
	n := syslogTo(scheme+"://"+s.addresses[port], s.ca)
	n.Syslog.Framing = framing
	if port == "MUTUAL" {
		n.ClientCert, n.ClientKey = s.cert, s.key
	}
	testcheck.NoError(s.t, s.sendWhenListening(func() error { return sendOnce(s.t, n, hostileEvents()) }))
	s.sent += len(hostileTexts)
}

// wantRejected sends to the port that requires a client certificate, with a pair that it must reject.
func (s *syslogd) wantRejected(framing, cert, key string) {
	s.t.Helper()
	n := syslogTo("tls://"+s.addresses["MUTUAL"], s.ca)
	n.Syslog.Framing, n.ClientCert, n.ClientKey = framing, cert, key
	err := s.sendWhenListening(func() error { return sendOnce(s.t, n, sampleMessage()) })
	wantFailure(s.t, err, "check --client-cert", false)
}

// sendWhenListening repeats send while the server is still starting.
func (s *syslogd) sendWhenListening(send func() error) error {
	deadline := time.Now().Add(time.Minute)
	for {
		err := send()
		starting := err != nil && strings.Contains(err.Error(), "refused")
		if !starting || time.Now().After(deadline) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// checkLog checks that the server logged exactly what was sent.
func (s *syslogd) checkLog() {
	deadline := time.Now().Add(time.Minute)
	var out []byte
	for {
		out, _ = os.ReadFile(filepath.Join(s.dir, "out")) // the first message creates it
		logged := strings.Count(string(out), "\n")
		if logged == s.sent {
			break
		}
		if logged > s.sent || time.Now().After(deadline) {
			s.t.Fatalf("got %d lines, want %d", logged, s.sent)
		}
		time.Sleep(100 * time.Millisecond)
	}

	for line := range strings.Lines(string(out)) {
		var e fleet.Event
		severity, text, _ := strings.Cut(line, " fleet alerts ")
		if json.Unmarshal([]byte(text), &e) != nil || severity != map[bool]string{true: "err", false: "info"}[e.Failure()] {
			s.t.Errorf("line %q", line)
		}
	}
}

// Each TLS connection gets a server of its own. The OpenSSL driver of rsyslog 8.2302 closes a
// socket twice, which can break the next connection.
func TestRsyslog(t *testing.T) {
	otherCert, otherKey := selfSigned(t, "other")
	cases := map[string]func(s *syslogd){
		"without TLS": func(s *syslogd) {
			s.send("tcp", "TCP", "")
			s.send("tcp", "TCP", fleet.FramingNewline)
			s.send("udp", "UDP", "")
		},
		"octet counting":      func(s *syslogd) { s.send("tls", "TLS", "") },
		"newlines":            func(s *syslogd) { s.send("tls", "TLS", fleet.FramingNewline) },
		"client certificate":  func(s *syslogd) { s.send("tls", "MUTUAL", "") },
		"no certificate":      func(s *syslogd) { s.wantRejected("", "", "") },
		"another certificate": func(s *syslogd) { s.wantRejected("", otherCert, otherKey) },
	}
	for _, driver := range []string{"ossl", "gtls"} {
		for name, connect := range cases {
			t.Run(driver+"/"+name, func(t *testing.T) {
				s := startRsyslog(t, driver)
				connect(s)
				s.checkLog()
			})
		}
	}
}

func startRsyslog(t *testing.T, driver string) *syslogd {
	s := newSyslogd(t, "RSYSLOG_ROOT")
	s.start(`global(defaultNetstreamDriverCAFile="DIR/clients" defaultNetstreamDriverCertFile="DIR/cert" defaultNetstreamDriverKeyFile="DIR/key")
module(load="imudp") module(load="imptcp") module(load="imtcp" streamDriver.name="`+driver+`" streamDriver.mode="1")
input(type="imudp" address="127.0.0.1" port="UDP") input(type="imptcp" address="127.0.0.1" port="TCP")
input(type="imtcp" address="127.0.0.1" port="TLS" streamDriver.authMode="anon")
input(type="imtcp" address="127.0.0.1" port="MUTUAL" streamDriver.authMode="x509/certvalid")
template(name="t" type="string" string="%syslogseverity-text% %app-name% %msgid% %msg%\n")
if $inputname != "rsyslogd" then action(type="omfile" file="DIR/out" template="t")
`, "rsyslogd", "-n", "-iNONE", "-f", filepath.Join(s.dir, "conf"), "-M", filepath.Join(s.lib, "rsyslog"))
	return s
}

func TestSyslogNG(t *testing.T) {
	s := newSyslogd(t, "SYSLOG_NG_ROOT")
	modules, _ := filepath.Glob(filepath.Join(s.root, "usr/lib/syslog-ng/[0-9]*"))
	s.start(`@version: current
options { use-dns(no); dns-cache(no); };
log {
	source {
		syslog(ip(127.0.0.1) port(OCTETS) transport(tcp));
		network(ip(127.0.0.1) port(TCP) flags(syslog-protocol));
		network(ip(127.0.0.1) port(MUTUAL) flags(syslog-protocol) transport(tls) tls(cert-file("DIR/cert") key-file("DIR/key") ca-file("DIR/clients")));
	};
	destination { file("DIR/out" template("$LEVEL $PROGRAM $MSGID $MSG\n")); };
};
`, "syslog-ng", "-F", "--no-caps", "--module-path", strings.Join(modules, ":"), "-f", filepath.Join(s.dir, "conf"),
		"-R", filepath.Join(s.dir, "persist"), "-p", filepath.Join(s.dir, "pid"), "-c", filepath.Join(s.dir, "control"))
	s.send("tcp", "OCTETS", "")
	s.send("tcp", "TCP", fleet.FramingNewline)
	s.send("tls", "MUTUAL", fleet.FramingNewline)

	otherCert, otherKey := selfSigned(t, "other")
	s.wantRejected(fleet.FramingNewline, "", "")
	s.wantRejected(fleet.FramingNewline, otherCert, otherKey)
	s.checkLog()
}
