package cves

import (
	"archive/zip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
)

// writeUbuntu writes a zip with about 1 GB of records in Ubuntu's format. A fifth of them are for
// 20 kernels in each of four releases.
func writeUbuntu(b *testing.B, path string) (size int) {
	file, err := os.Create(path)
	testcheck.NoError(b, err)
	archive, versions := zip.NewWriter(file), strings.Repeat(`"5.15.0-100.110",`, 50)
	for i := 0; size < 1e9; i++ {
		var affected []string
		for _, release := range []string{"Pro:18.04", "20.04", "22.04", "24.04"} {
			for kernel := range map[bool]int{true: 20, false: 1}[i%5 == 0] {
				name := map[bool]string{true: fmt.Sprint("linux-", kernel), false: fmt.Sprint("source", i%9000)}[i%5 == 0]
				affected = append(affected, fmt.Sprintf(`{"package": {"ecosystem": "Ubuntu:%s:LTS", "name": %q}, "versions": [%s"1"],
"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}, {"fixed": "5.15.0-%d.%d"}]}]}`, release, name, versions, i%997, kernel))
			}
		}
		member, err := archive.Create(fmt.Sprintf("%d.json", i))
		testcheck.NoError(b, err)
		n, err := fmt.Fprintf(member, `{"id": "UBUNTU-CVE-2026-%d", "modified": "2026-01-01T00:00:00Z", "details": %q, "affected": [%s]}`,
			10_000+i, strings.Repeat("text ", 100), strings.Join(affected, ","))
		testcheck.NoError(b, err)
		size += n
	}
	testcheck.NoError(b, archive.Close())
	testcheck.NoError(b, file.Close())
	return size
}

// BenchmarkReduce reports the peak memory of the whole process, and what a voter keeps for one release.
func BenchmarkReduce(b *testing.B) {
	path := filepath.Join(b.TempDir(), "all.zip")
	b.SetBytes(int64(writeUbuntu(b, path)))
	r := &Reducer{Now: time.Now(), Progress: func(string) {}}
	defer r.Close()
	var all []*Reduced
	for b.Loop() {
		var err error
		r.Close()
		all, err = r.Read(b.Context(), []string{path})
		testcheck.NoError(b, err)
	}
	status, err := os.ReadFile("/proc/self/status")
	testcheck.NoError(b, err)
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kB float64
	_, err = fmt.Sscan(peak, &kB)
	testcheck.NoError(b, err)
	b.ReportMetric(kB/1000, "MB-peak")

	var before, after runtime.MemStats
	file, err := os.Open(all[0].Path)
	testcheck.NoError(b, err)
	runtime.GC()
	runtime.ReadMemStats(&before)
	began := time.Now()
	data, err := advisory.Load(file)
	b.ReportMetric(time.Since(began).Seconds(), "s-to-load")
	testcheck.NoError(b, errors.Join(err, file.Close()))
	runtime.GC()
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(data)
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/1e6, "MB-on-voter")
	b.ReportMetric(float64(all[0].Records), "records")
}
