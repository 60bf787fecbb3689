package doctor

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// A support bundle is meant to be shared, so secrets are kept out in two ways. Files that can
// hold secrets (keys, gossip keys, journal, outputs, replicated state) are listed but never
// included. All included text passes through a redactor, which removes this host's keys and
// anything that looks like a secret.

const (
	bundleLines  = 2000     // log lines to include
	maxMember    = 32 << 20 // bytes per file in the archive
	maxSmallFile = 64 << 10 // bytes to read from a key, certificate or system file
	bundleHeader = 64       // bytes to dump from the start of each database file
)

// BundleOptions describes the host that a bundle is collected from.
type BundleOptions struct {
	Sources     config.Sources
	Credentials string // directory of operator credentials, whose keys are redacted
	Socket      string // overrides the configured socket
	Version     any    // content of version.json
	Manager     func() (service.Manager, error)
}

// Bundle is a host's redacted diagnostic data.
type Bundle struct {
	Missing  []string // what could not be collected, and why
	files    []bundleFile
	redactor redactor
}

type bundleFile struct{ name, content string }

// Collect gathers a bundle. It works without an agent and with a broken configuration.
func Collect(ctx context.Context, o BundleOptions) *Bundle {
	b := &Bundle{}
	cfg, configErr := config.Load(o.Sources)
	if configErr != nil {
		cfg = config.Default()
		cfg.DataDir = cmp.Or(o.Sources.Flags["data-dir"], cfg.DataDir)
	}

	// Files are redacted as they are added, so the secrets must be known first.
	b.redactor.loadSecrets(cfg.DataDir, o.Credentials)

	b.addJSON("config.json", cfg.Values(), configErr)
	b.addJSON("version.json", o.Version, nil)
	collectAgent(ctx, b, client.OpenLocal(cmp.Or(o.Socket, cfg.Socket, config.DefaultSocket)))
	collectData(b, cfg.DataDir)
	collectService(ctx, b, o.Manager)
	collectSystem(b)
	return b
}

// add redacts and adds one file. If err is set, it records the file as missing instead.
func (b *Bundle) add(name string, content []byte, err error) {
	if err != nil {
		b.Missing = append(b.Missing, b.redactor.redactText(name+": "+err.Error()))
		return
	}
	content = content[:min(len(content), maxMember)]
	b.files = append(b.files, bundleFile{name, b.redactor.redactText(string(content))})
}

// addJSON is add for a value. Callers pass the error of obtaining v, instead of checking it.
func (b *Bundle) addJSON(name string, v any, err error) {
	var content []byte
	if err == nil {
		content, err = json.MarshalIndent(v, "", "  ")
	}
	b.add(name, append(content, '\n'), err)
}

// Write writes the bundle as a tar.gz archive.
func (b *Bundle) Write(w io.Writer, now time.Time) error {
	z := gzip.NewWriter(w)
	t := tar.NewWriter(z)
	missing := bundleFile{name: "missing.txt", content: joinLines(b.Missing)}
	for _, f := range append(b.files, missing) {
		header := &tar.Header{Name: "fleet/" + f.name, Mode: 0o600, Size: int64(len(f.content)), ModTime: now, Format: tar.FormatPAX}
		if err := t.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.WriteString(t, f.content); err != nil {
			return err
		}
	}
	return errors.Join(t.Close(), z.Close())
}

// joinLines ends each line with a newline, including the last.
func joinLines(lines []string) string { return strings.Join(append(lines, ""), "\n") }

// collectAgent adds the status and runtime data of the running agent.
func collectAgent(ctx context.Context, b *Bundle, local *client.Local) {
	status, err := local.Status(ctx)
	b.addJSON("status.json", status, err)
	if err != nil {
		return // the agent is not running; one error is enough
	}

	nodes, err := local.Nodes(ctx)
	b.addJSON("nodes.json", nodes, err)
	facts, err := local.RuntimeFacts(ctx)
	b.addJSON("runtime.json", facts, err)

	var goroutines bytes.Buffer
	err = local.Profile(ctx, "goroutine", "debug=2", &goroutines)
	b.add("goroutines.txt", goroutines.Bytes(), err)

	if facts == nil || facts.PID <= 0 {
		return
	}
	for _, name := range []string{"limits", "cgroup", "status"} {
		content, err := bounded.ReadFile(fmt.Sprintf("/proc/%d/%s", facts.PID, name), maxSmallFile)
		if !errors.Is(err, fs.ErrNotExist) {
			b.add("process/"+name, content, err)
		}
	}
}

// collectData adds a listing of the data directory, the headers of its databases, and the
// public trust.json and certificates.
func collectData(b *Bundle, dir string) {
	collectListing(b, dir)
	collectTrust(b, dir)
	collectHeaders(b, dir)
}

func collectListing(b *Bundle, dir string) {
	var list strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			fmt.Fprintf(&list, "%s: %v\n", path, err)
			return nil
		}
		info, err := d.Info()
		if err != nil {
			return nil // deleted during the walk
		}

		rel, _ := filepath.Rel(dir, path) // cannot fail: path is below dir
		modified := info.ModTime().UTC().Format(time.RFC3339)
		if d.IsDir() && (rel == "work" || rel == "blob") {
			entries, err := os.ReadDir(path)
			fmt.Fprintf(&list, "%s %12s %s %s (%d entries, %v)\n", info.Mode(), "", modified, rel, len(entries), err)
			return fs.SkipDir // do not list files created by commands
		}
		fmt.Fprintf(&list, "%s %12d %s %s\n", info.Mode(), info.Size(), modified, rel)
		return nil
	})
	b.add("data.txt", []byte(list.String()), err)
}

func collectTrust(b *Bundle, dir string) {
	trust, err := bounded.ReadFile(filepath.Join(dir, "trust.json"), maxMember)
	b.add("trust.json", trust, err)

	for _, name := range []string{"agent", "quorum", "issuer"} {
		content, err := bounded.ReadFile(filepath.Join(dir, "keys", name+".crt"), maxSmallFile)
		if !errors.Is(err, fs.ErrNotExist) {
			b.add("certificates/"+name+".txt", describeCertificates(content), err)
		}
	}
}

func collectHeaders(b *Bundle, dir string) {
	var headers strings.Builder
	for _, name := range []string{"journal", "quorum"} {
		_ = filepath.WalkDir(filepath.Join(dir, name), func(path string, d fs.DirEntry, err error) error { // errors are written to headers
			switch {
			case errors.Is(err, fs.ErrNotExist):
				// Only quorum members have a quorum directory.
			case err != nil:
				fmt.Fprintf(&headers, "%s: %v\n", path, err)
			case d.Type().IsRegular():
				headers.WriteString(describeHeader(path))
			}
			return nil
		})
	}
	b.add("headers.txt", []byte(headers.String()), nil)
}

// describeHeader returns a hex dump of the start of a journal or database, with any read error. Those
// bytes hold a version or a page header, and no user data. For other files, it returns "".
func describeHeader(path string) string {
	isJournal := filepath.Base(path) == "journal"
	if !isJournal && filepath.Ext(path) != ".db" {
		return ""
	}

	head, err := readStart(path, bundleHeader)
	if isJournal { // its header is only the first line
		head, _, _ = bytes.Cut(head, []byte("\n"))
	}
	return fmt.Sprintf("%s: %v\n%s\n", filepath.Base(path), err, hex.Dump(head))
}

const certificateFormat = `subject    %s
names      %v
issuer     %s
serial     %s
from       %s
to         %s
key        %s
authority  %t
SHA-256    %s

`

// describeCertificates summarizes the certificates in PEM data, and omits other block types.
func describeCertificates(b []byte) []byte {
	var text strings.Builder
	for {
		var block *pem.Block
		block, b = pem.Decode(b)
		if block == nil {
			return []byte(text.String())
		}
		if block.Type != "CERTIFICATE" {
			fmt.Fprintf(&text, "omitted a PEM block of type %q\n\n", block.Type)
			continue
		}

		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			fmt.Fprintf(&text, "invalid certificate: %v\n\n", err)
			continue
		}
		fmt.Fprintf(&text, certificateFormat,
			cert.Subject, cert.URIs, cert.Issuer, cert.SerialNumber,
			cert.NotBefore.UTC().Format(time.RFC3339), cert.NotAfter.UTC().Format(time.RFC3339),
			cert.PublicKeyAlgorithm, cert.IsCA, fleet.Sum(block.Bytes))
	}
}

func collectService(ctx context.Context, b *Bundle, manager func() (service.Manager, error)) {
	m, err := manager()
	if err != nil {
		b.add("service.json", nil, err)
		return
	}

	status, err := m.Status(ctx)
	b.addJSON("service.json", status, err)
	if status.File != "" {
		unit, err := bounded.ReadFile(status.File, maxSmallFile)
		b.add("service.txt", unit, err)
	}

	lines, err := m.Logs(ctx, bundleLines)
	b.add("log.txt", []byte(joinLines(lines)), err)
}

// collectSystem adds non-sensitive information about the operating system.
func collectSystem(b *Bundle) {
	for _, path := range []string{
		"/etc/os-release", "/proc/version", "/proc/uptime", "/proc/loadavg", "/proc/meminfo", "/proc/self/mountinfo", "/proc/cgroups",
		"/proc/sys/kernel/random/boot_id", "/proc/net/dev", "/sys/fs/selinux/enforce",
	} {
		content, err := bounded.ReadFile(path, maxSmallFile)
		if err != nil {
			continue // not every system has these files
		}
		name := strings.ReplaceAll(strings.TrimPrefix(path, "/"), "/", "-") // such as proc-net-dev
		b.add("system/"+name, content, nil)
	}
}

func readStart(path string, n int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return bounded.Excerpt(f, n)
}
