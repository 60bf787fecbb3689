package inventory

import (
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"fleet/node/identity"
)

// BenchmarkCollect measures the CPU time of a full collection, packed and signed, and compares
// it with other tools.
func BenchmarkCollect(b *testing.B) {
	b.Run("fleet", func(b *testing.B) {
		h := &fakeHost{key: identity.KeyFromSeed([32]byte{1})}
		began := cpu(syscall.RUSAGE_SELF)
		for b.Loop() {
			i := New(h, b.TempDir()) // nothing is cached yet
			i.Refresh()
			i.collect(b.Context())
		}
		b.ReportMetric(float64((cpu(syscall.RUSAGE_SELF)-began).Milliseconds())/float64(b.N), "cpu-ms/op")
	})
	b.Run("fleet-again", func(b *testing.B) { // the periodic case, with unchanged packages
		i := New(&fakeHost{key: identity.KeyFromSeed([32]byte{1})}, b.TempDir())
		i.collect(b.Context())
		began := cpu(syscall.RUSAGE_SELF)
		for b.Loop() {
			i.Refresh()
			i.collect(b.Context())
		}
		b.ReportMetric(float64((cpu(syscall.RUSAGE_SELF)-began).Milliseconds())/float64(b.N), "cpu-ms/op")
	})
	for _, other := range [][]string{
		{"facter", "--json"},
		{"ansible", "localhost", "-c", "local", "-i", "localhost,", "-m", "setup"},
		{"ansible", "localhost", "-c", "local", "-i", "localhost,", "-m", "package_facts"},
	} {
		b.Run(other[0]+" "+other[len(other)-1], func(b *testing.B) {
			if _, err := exec.LookPath(other[0]); err != nil {
				b.Skip(other[0] + " is not installed")
			}
			began := cpu(syscall.RUSAGE_CHILDREN)
			for b.Loop() {
				cmd := exec.Command(other[0], other[1:]...)
				cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "ANSIBLE_LOCAL_TEMP="+b.TempDir(), "ANSIBLE_REMOTE_TEMP="+b.TempDir())
				var exit *exec.ExitError // partial output is acceptable
				if out, err := cmd.CombinedOutput(); err != nil && !errors.As(err, &exit) {
					b.Fatalf("%v: %.400s", err, out)
				}
			}
			b.ReportMetric(float64((cpu(syscall.RUSAGE_CHILDREN)-began).Milliseconds())/float64(b.N), "cpu-ms/op")
		})
	}
}

func cpu(who int) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(who, &u); err != nil {
		slog.Error("getrusage", "err", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
