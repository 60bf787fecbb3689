// Package smtptest runs a real SMTP server, aiosmtpd, for tests.
package smtptest

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net/mail"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"fleet/node/lib/testcheck"
)

const python = "/usr/bin/python3" // the one that Debian's python3-aiosmtpd is for

//go:embed server.py
var script string

// Options configure a server. The zero value requires STARTTLS and no login.
type Options struct {
	Scheme         string // smtp, smtps or smtp+insecure
	User, Password string
	Without        []string          // authentication mechanisms that it does not offer
	Replies        map[string]string // refusals, by recipient, "DATA" or "AUTH"
	Once           map[string]string // refusals of only the first attempt, by recipient
}

// Server listens on loopback until the test ends.
type Server struct {
	URL string // for a mail sink
	CA  string // its certificate, in PEM

	t       testing.TB
	dir     string
	port    uint16
	options Options
	stop    func()
}

// Message is a message that the server accepted.
type Message struct {
	From string // From and To are the envelope addresses
	To   []string
	Raw  []byte

	Header        mail.Header
	Subject, Body string // decoded
}

var findTools = sync.OnceValue(func() error {
	if _, err := exec.LookPath("openssl"); err != nil {
		return err
	}
	return exec.Command(python, "-c", "import aiosmtpd").Run() //nolint:noctx // it returns at once
})

// Start starts a server. If a program is missing it skips the test, unless FLEET_REQUIRE_TOOLS is set.
func Start(t testing.TB, options Options) *Server {
	t.Helper()
	if err := findTools(); err != nil {
		if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
			t.Fatalf("python3-aiosmtpd and openssl are required: %v", err)
		}
		t.Skipf("python3-aiosmtpd or openssl is missing: %v", err)
	}

	options.Scheme = cmp.Or(options.Scheme, "smtp")
	address := testcheck.FreeAddress(t)
	s := &Server{
		URL:     options.Scheme + "://" + address,
		t:       t,
		dir:     t.TempDir(),
		port:    netip.MustParseAddrPort(address).Port(),
		options: options,
		stop:    func() {},
	}
	s.CA = createCertificate(t, s.dir)

	t.Cleanup(s.Stop)
	s.Restart()
	return s
}

// createCertificate writes key.pem and a self-signed cert.pem to dir, and returns the certificate.
func createCertificate(t testing.TB, dir string) string {
	t.Helper()
	openssl := exec.CommandContext(t.Context(), "openssl", "req", "-x509",
		"-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1",
		"-keyout", "key.pem", "-out", "cert.pem")
	openssl.Dir = dir
	if out, err := openssl.CombinedOutput(); err != nil {
		t.Fatalf("openssl: %v\n%s", err, out)
	}

	pem, err := os.ReadFile(filepath.Join(dir, "cert.pem"))
	testcheck.NoError(t, err)
	return string(pem)
}

// Stop stops the server.
func (s *Server) Stop() { s.stop() }

// Restart starts the server again, with the same address, certificate and messages.
func (s *Server) Restart() {
	s.t.Helper()
	s.Stop()

	var stderr bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), python, "-c", script)
	cmd.Dir = s.dir
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	testcheck.NoError(s.t, err)
	out, err := cmd.StdoutPipe()
	testcheck.NoError(s.t, err)

	testcheck.NoError(s.t, cmd.Start())
	s.stop = sync.OnceFunc(func() {
		in.Close()
		_ = cmd.Wait() // the end of the test may have killed it
	})

	// The script reads its settings from stdin, and prints a number once it listens.
	settings := struct {
		Options
		Port uint16
	}{s.options, s.port}
	testcheck.NoError(s.t, json.NewEncoder(in).Encode(settings))
	if _, err := fmt.Fscanln(out, new(int)); err != nil {
		s.Stop()
		s.t.Fatalf("aiosmtpd did not start: %v\n%s", err, &stderr)
	}
}

// Messages returns all messages so far, oldest first.
func (s *Server) Messages() (all []Message) {
	s.t.Helper()
	text, _ := os.ReadFile(filepath.Join(s.dir, "messages")) // the first message creates it

	// The server may still be writing the last line.
	complete := text[:bytes.LastIndexByte(text, '\n')+1]
	for line := range bytes.Lines(complete) {
		var m Message
		testcheck.NoError(s.t, json.Unmarshal(line, &m))
		testcheck.NoError(s.t, m.Decode())
		all = append(all, m)
	}
	return all
}

// Decode sets Header, Subject and Body from Raw.
func (m *Message) Decode() error {
	parsed, err := mail.ReadMessage(bytes.NewReader(m.Raw))
	if err != nil {
		return err
	}

	m.Header = parsed.Header
	m.Subject, err = new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	if err != nil {
		return err
	}

	body, err := io.ReadAll(quotedprintable.NewReader(parsed.Body))
	m.Body = string(body)
	return err
}
