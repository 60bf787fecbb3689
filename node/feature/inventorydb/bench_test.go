package inventorydb

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// BenchmarkFleet fills an index with 1,000 hosts of 1,500 packages each, and queries it.
func BenchmarkFleet(b *testing.B) {
	const hosts, packages = 1000, 1500
	h := newQuorumHost(b)
	f, _ := h.start(b)
	for i := range hosts {
		h.enrol(b, fmt.Sprintf("web%d", i), map[string]string{"role": []string{"web", "db"}[i%2]})
	}
	began := time.Now()
	for i := range hosts {
		names := make([]string, packages)
		for p := range names {
			names[p] = fmt.Sprintf("package-%d=%d.%d.%d-1", p, p%7, p%13, (i+p)%5)
		}
		h.packages(b, f, fmt.Sprintf("web%d", i), names...)
	}
	filled := time.Since(began).Seconds()
	var bytes int64
	files, err := os.ReadDir(h.File("facts"))
	if err != nil {
		b.Fatal(err)
	}
	for _, file := range files {
		info, err := file.Info()
		if err != nil {
			b.Fatal(err)
		}
		bytes += info.Size()
	}
	for name, query := range map[string]string{
		"package": "SELECT node, version FROM application WHERE name = 'package-77' AND version < '3'",
		"label":   "SELECT count(*) FROM application WHERE name = 'package-77' AND labels->>'role' = 'web'",
		"host":    "SELECT name, version FROM application WHERE node = 'web500'",
		"all":     "SELECT count(*) FROM application WHERE version < '3'",
	} {
		b.Run(name, func(b *testing.B) {
			var times []time.Duration
			for b.Loop() {
				began := time.Now()
				if _, err := h.ask(f, query, ""); err != nil {
					b.Fatal(err)
				}
				times = append(times, time.Since(began))
			}
			slices.Sort(times)
			b.ReportMetric(filled, "s-to-index")
			b.ReportMetric(float64(bytes>>20), "MB-disk")
			b.ReportMetric(float64(times[len(times)/2].Microseconds())/1000, "ms-p50")
			b.ReportMetric(float64(times[len(times)*99/100].Microseconds())/1000, "ms-p99")
			status, _ := os.ReadFile("/proc/self/status") // elsewhere it is 0; SQLite's memory is not Go's
			_, most, _ := strings.Cut(string(status), "VmHWM:")
			var kB float64
			_, _ = fmt.Sscan(most, &kB)
			b.ReportMetric(kB/1024, "MB-process")
		})
	}
}

// BenchmarkScope compares scoped and unscoped queries of 10,000 hosts with 50 packages each.
func BenchmarkScope(b *testing.B) {
	const hosts, packages = 10_000, 50
	h := newQuorumHost(b)
	f, _ := h.start(b)
	for i := range hosts {
		name, names := fmt.Sprintf("%s%d-%d", []string{"web", "db"}[i%2], i%10, i), make([]string, packages)
		for p := range names {
			names[p] = fmt.Sprintf("package-%d=%d.%d-1", p, p%7, (i+p)%10)
		}
		h.enrol(b, name, nil)
		h.packages(b, f, name, names...)
	}
	for name, query := range map[string]string{
		"nodes":   "SELECT node FROM node",
		"package": "SELECT node, version FROM application WHERE name = 'package-7' AND version < '3'",
	} {
		for visible, scope := range map[string]*Scope{"unscoped": nil, "all": h.scopeOf(""), "half": h.scopeOf("web"), "tenth": h.scopeOf("web0")} {
			b.Run(name+"/"+visible, func(b *testing.B) {
				h.scope = scope
				for b.Loop() {
					if _, err := h.ask(f, query, ""); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
