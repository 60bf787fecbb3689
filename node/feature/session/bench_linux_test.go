package session

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/system/process"
)

// BenchmarkSession compares a session with OpenSSH's server, using the same client: time to a
// prompt, keystroke echo, output throughput, and idle memory. It requires root and sshd.
// FLEET_USER selects the account, whose .bashrc affects both.
func BenchmarkSession(b *testing.B) {
	account, err := process.LookupUser(os.Getenv("FLEET_USER"))
	if err != nil || os.Geteuid() != 0 {
		b.Skip("needs root: ", err)
	}
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		b.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		b.Fatal(err)
	}
	for name, server := range map[string]func(*testing.B, process.Account, ssh.Signer) *benched{"fleet": benchFleet, "openssh": benchOpenSSH} {
		s := server(b, account, signer)
		b.Run("prompt/"+name, s.prompt)
		b.Run("echo/"+name, s.echo)
		b.Run("out/"+name, s.out)
		b.Run("idle/"+name, s.idle)
	}
}

// benched is a server that is measured.
type benched struct {
	dial   func() (net.Conn, error)
	client *ssh.ClientConfig
	pid    int
	heap   bool // the server runs in this process, so count its heap too
}

func benchFleet(b *testing.B, account process.Account, signer ssh.Signer) *benched {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		b.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		b.Fatal(err)
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = l.Close() })
	groups := process.OpenCgroups()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_ = Serve(b.Context(), conn, Config{
					ID: "bench", Account: account, HostKey: signer, Record: io.Discard, Event: func(string) {}, Logger: slog.New(slog.DiscardHandler),
					Start: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
						spec.Cgroups, spec.Mark = groups, "bench"
						if !account.Own {
							spec.User = account.Name
						}
						return process.Run(ctx, spec)
					},
				})
			}()
		}
	}()
	return &benched{
		pid: os.Getpid(), heap: true,
		dial: func() (net.Conn, error) {
			return tls.Dial("tcp", l.Addr().String(), &tls.Config{InsecureSkipVerify: true}) // the server is the benchmark's own
		},
		client: &ssh.ClientConfig{User: account.Name, HostKeyCallback: ssh.InsecureIgnoreHostKey(), Config: ssh.Config{Ciphers: ciphers[:1]}},
	}
}

func benchOpenSSH(b *testing.B, account process.Account, signer ssh.Signer) *benched {
	sshd, err := exec.LookPath("/usr/sbin/sshd")
	if err != nil {
		b.Skip("no OpenSSH to compare with")
	}
	dir := b.TempDir()
	_, host, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		b.Fatal(err)
	}
	block, err := ssh.MarshalPrivateKey(host, "")
	if err != nil {
		b.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	address := l.Addr().(*net.TCPAddr)
	_ = l.Close() // sshd takes the port
	for name, content := range map[string][]byte{
		"host": pem.EncodeToMemory(block), "keys": ssh.MarshalAuthorizedKey(signer.PublicKey()),
		"config": fmt.Appendf(nil, "Port %d\nListenAddress 127.0.0.1\nHostKey %s/host\nAuthorizedKeysFile %s/keys\nPermitRootLogin yes\nUsePAM yes\nStrictModes no\nPidFile none\n",
			address.Port, dir, dir),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			b.Fatal(err)
		}
	}
	for path, mode := range map[string]os.FileMode{filepath.Dir(dir): 0o755, dir: 0o755, dir + "/keys": 0o644} {
		if err := os.Chmod(path, mode); err != nil {
			b.Fatal(err)
		}
	}
	if err := os.MkdirAll("/run/sshd", 0o755); err != nil { // sshd requires this directory, which its service normally creates
		b.Fatal(err)
	}
	cmd := exec.Command(sshd, "-D", "-e", "-f", dir+"/config")
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	s := &benched{
		pid:  cmd.Process.Pid,
		dial: func() (net.Conn, error) { return net.Dial("tcp", address.String()) },
		client: &ssh.ClientConfig{
			User: account.Name, Auth: []ssh.AuthMethod{ssh.PublicKeys(signer)}, HostKeyCallback: ssh.InsecureIgnoreHostKey(),
			Config: ssh.Config{Ciphers: []string{"chacha20-poly1305@openssh.com"}}, // the OpenSSH client's default
		},
	}
	for range 100 {
		if conn, err := s.dial(); err == nil {
			_ = conn.Close()
			return s
		}
		time.Sleep(50 * time.Millisecond)
	}
	b.Fatal("sshd does not listen")
	return nil
}

func (s *benched) connect(b *testing.B) *ssh.Client {
	conn, err := s.dial()
	if err != nil {
		b.Fatal(err)
	}
	c, channels, requests, err := ssh.NewClientConn(conn, "", s.client)
	if err != nil {
		b.Fatal(err)
	}
	return ssh.NewClient(c, channels, requests)
}

// terminal starts a command in a terminal; "" is a shell.
func (s *benched) terminal(b *testing.B, c *ssh.Client, command string) (io.Writer, *bufio.Reader) {
	one, err := c.NewSession()
	if err != nil {
		b.Fatal(err)
	}
	in, err := one.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := one.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := one.RequestPty("xterm", 24, 80, nil); err != nil {
		b.Fatal(err)
	}
	if command == "" {
		err = one.Shell()
	} else {
		err = one.Start(command)
	}
	if err != nil {
		b.Fatal(err)
	}
	return in, bufio.NewReader(out)
}

// atPrompt waits for the end of a prompt.
func atPrompt(b *testing.B, out *bufio.Reader) {
	for {
		r, err := out.ReadByte()
		if err != nil {
			b.Fatal(err)
		}
		if (r == '$' || r == '#') && out.Buffered() <= 1 {
			return
		}
	}
}

func (s *benched) prompt(b *testing.B) {
	for b.Loop() {
		c := s.connect(b)
		_, out := s.terminal(b, c, "")
		atPrompt(b, out)
		_ = c.Close()
	}
}

func (s *benched) echo(b *testing.B) {
	c := s.connect(b)
	defer c.Close()
	in, out := s.terminal(b, c, "cat")
	var took []time.Duration
	for b.Loop() {
		key := "a"
		if len(took)%80 == 79 {
			key = "\x15" // Ctrl-U, since lines have a length limit; its output is discarded below
		}
		began := time.Now()
		if _, err := io.WriteString(in, key); err != nil {
			b.Fatal(err)
		}
		if _, err := out.ReadByte(); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(began))
		_, _ = out.Discard(out.Buffered())
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-µs")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-µs")
}

func (s *benched) out(b *testing.B) {
	const size = 100 << 20
	c := s.connect(b)
	defer c.Close()
	b.SetBytes(size)
	for b.Loop() {
		one, err := c.NewSession()
		if err != nil {
			b.Fatal(err)
		}
		var n counted
		one.Stdout = &n
		if err := one.Run("head -c " + strconv.Itoa(size) + " /dev/zero"); err != nil || n != size {
			b.Fatalf("%d bytes, %v", n, err)
		}
	}
}

type counted int64

func (c *counted) Write(p []byte) (int, error) {
	*c += counted(len(p))
	return len(p), nil
}

func (s *benched) idle(b *testing.B) {
	const sessions = 10
	before := s.memory(b)
	for range sessions {
		c := s.connect(b)
		defer c.Close()
		_, out := s.terminal(b, c, "")
		atPrompt(b, out)
	}
	for b.Loop() {
	}
	b.ReportMetric(float64(s.memory(b)-before)/sessions/1024, "KiB/session")
}

// memory returns the memory use of a server and its children. For fleet, that includes the clients.
func (s *benched) memory(b *testing.B) (sum int64) {
	parents := map[int]int{}
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		b.Fatal(err)
	}
	for _, name := range stats {
		text, err := os.ReadFile(name)
		if err != nil {
			continue // the process has exited
		}
		f := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
		parents[pid], _ = strconv.Atoi(f[1])
	}
	for pid := range parents {
		up := pid
		for up > 1 && up != s.pid {
			up = parents[up]
		}
		if up != s.pid || pid == s.pid && s.heap {
			continue
		}
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		if _, rest, ok := strings.Cut(string(text), "\nPss:"); ok {
			n, _ := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			sum += n << 10
		}
	}
	if s.heap {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		sum += int64(m.HeapInuse + m.StackInuse)
	}
	return sum
}
