package sinks

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func syslogTo(server, ca string) fleet.Notification {
	return fleet.Notification{CA: ca, Syslog: &fleet.SyslogSink{Server: server}}
}

func loopbackCertificate() (tls.Certificate, string) {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	return s.TLS.Certificates[0], certificateOf(s)
}

func hostileEvents() *Message {
	m := &Message{}
	for i, text := range hostileTexts {
		m.Events = append(m.Events, sampleEvent(i, text, i == 0))
	}
	return m
}

func TestSyslogStreams(t *testing.T) {
	t.Parallel()
	certificate, ca := loopbackCertificate()
	for _, scheme := range []string{"tcp", "tls"} {
		l, err := net.Listen("tcp", testcheck.FreeAddress(t))
		testcheck.NoError(t, err)
		if scheme == "tls" {
			l = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{certificate}})
		}
		n := syslogTo(scheme+"://"+l.Addr().String(), ca)
		serve := func(handle func(net.Conn)) {
			go func() {
				if conn, err := l.Accept(); err == nil {
					defer conn.Close()
					handle(conn)
				}
			}()
		}
		frames := make(chan string, 100)
		serve(func(conn net.Conn) {
			for r, size := bufio.NewReader(conn), 0; ; {
				if _, err := fmt.Fscanf(r, "%d", &size); err != nil {
					return
				}
				frame := make([]byte, 1+size)
				io.ReadFull(r, frame)
				frames <- string(frame)
			}
		})
		testcheck.NoError(t, sendOnce(t, n, hostileEvents()))
		if len(frames) != len(hostileTexts) || !strings.HasPrefix(<-frames, " <27>1 2026-11-05T02:03:04Z ") || !strings.HasPrefix(<-frames, " <30>1 ") {
			t.Fatalf("%s: wrong frames, %d left", scheme, len(frames))
		}

		// A write succeeds in both of these cases.
		serve(func(conn net.Conn) { conn.Read(make([]byte, 1)) })
		if scheme == "tcp" { // TLS reads a whole record at once
			wantFailure(t, sendOnce(t, n, sampleMessage()), "did not confirm", false)
		} else {
			wantFailure(t, sendOnce(t, syslogTo(n.Syslog.Server, ""), sampleMessage()), "unknown authority", false)
		}
		serve(func(net.Conn) { <-t.Context().Done() })
		sink, err := New(Config{Notification: n})
		testcheck.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 2*refusalTime)
		wantFailure(t, sink.Send(ctx, sampleMessage()), "deadline exceeded", false)
		cancel()
		l.Close()
		wantFailure(t, sendOnce(t, n, sampleMessage()), "refused", false)
	}
}

func TestSyslogDatagrams(t *testing.T) {
	t.Parallel()
	l, err := net.ListenPacket("udp", testcheck.FreeAddress(t))
	testcheck.NoError(t, err)
	n := syslogTo("udp://"+l.LocalAddr().String(), "")
	testcheck.NoError(t, sendOnce(t, n, sampleMessage()))
	b := make([]byte, maxSyslog)
	size, _, err := l.ReadFrom(b)
	if line := string(b[:size]); err != nil || !strings.HasPrefix(line, "<27>1 ") || !strings.Contains(line, ` fleet - alerts - {"version":"0"`) {
		t.Errorf("%q, %v", line, err)
	}
	l.Close()
	wantFailure(t, sendOnce(t, n, sampleMessage()), "refused", false)
}

// RSYSLOG_ROOT names a directory into which rsyslog, rsyslog-openssl and their libraries
// were unpacked with dpkg -x.
func TestRsyslog(t *testing.T) {
	root := os.Getenv("RSYSLOG_ROOT")
	if root == "" {
		t.Skip("RSYSLOG_ROOT is not set")
	}
	dir := t.TempDir()
	write := func(name, text string) {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	certificate, ca := loopbackCertificate()
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	testcheck.NoError(t, err)
	write("cert", ca)
	write("key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	servers := map[string]string{"udp": testcheck.FreeAddress(t), "tcp": testcheck.FreeAddress(t), "tls": testcheck.FreeAddress(t)}
	at := func(scheme string) string {
		return `address="127.0.0.1" port="` + strings.Split(servers[scheme], ":")[1] + `"`
	}
	write("conf", strings.ReplaceAll(`global(defaultNetstreamDriverCAFile="DIR/cert" defaultNetstreamDriverCertFile="DIR/cert" defaultNetstreamDriverKeyFile="DIR/key")
module(load="imudp") module(load="imptcp") module(load="imtcp" streamDriver.name="ossl" streamDriver.mode="1" streamDriver.authMode="anon")
input(type="imudp" `+at("udp")+`) input(type="imptcp" `+at("tcp")+`) input(type="imtcp" `+at("tls")+`)
template(name="t" type="string" string="%syslogseverity-text% %app-name% %msgid% %msg%\n")
if $inputname != "rsyslogd" then action(type="omfile" file="DIR/out" template="t")
`, "DIR", dir))
	libraries, _ := filepath.Glob(filepath.Join(root, "usr/lib/*-linux-gnu"))
	if len(libraries) != 1 {
		t.Fatalf("%s has no libraries", root)
	}
	cmd := exec.Command(filepath.Join(root, "usr/sbin/rsyslogd"), "-n", "-iNONE", "-f", filepath.Join(dir, "conf"), "-M", filepath.Join(libraries[0], "rsyslog"))
	cmd.Env, cmd.Stderr = []string{"LD_LIBRARY_PATH=" + libraries[0]}, t.Output()
	testcheck.NoError(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	deadline := time.Now().Add(time.Minute)
	for scheme, address := range servers {
		for {
			err := sendOnce(t, syslogTo(scheme+"://"+address, ca), hostileEvents())
			if err == nil {
				break
			}
			if !strings.Contains(err.Error(), "refused") || time.Now().After(deadline) {
				t.Fatalf("%s: %v", scheme, err)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	var out []byte
	for want := len(servers) * len(hostileTexts); strings.Count(string(out), "\n") < want; time.Sleep(100 * time.Millisecond) {
		if out, _ = os.ReadFile(filepath.Join(dir, "out")); time.Now().After(deadline) {
			t.Fatalf("want %d lines:\n%s", want, out)
		}
	}
	for line := range strings.Lines(string(out)) {
		var e fleet.Event
		severity, text, _ := strings.Cut(line, " fleet alerts ")
		if json.Unmarshal([]byte(text), &e) != nil || severity != map[bool]string{true: "err", false: "info"}[e.Failure()] {
			t.Errorf("line %q", line)
		}
	}
}
