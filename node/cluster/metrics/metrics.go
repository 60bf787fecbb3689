// Package metrics exposes a host's metrics to Prometheus: those that raft and memberlist emit
// through go-metrics, and fleet's own, which are computed on each scrape.
//
// The package writes the simple text format itself. The Prometheus sink of go-metrics would
// add protobuf and ten more modules to a binary that runs as root. The tests check the output
// with Prometheus' own parser.
package metrics

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	gometrics "github.com/hashicorp/go-metrics"
)

// Metric types.
const (
	gauge   = "gauge"
	counter = "counter"
	summary = "summary" // without quantiles: a sum and a number of samples
)

// Label is a name and its value.
type Label = gometrics.Label

// Gauge is one of fleet's own metric values.
type Gauge struct {
	Name   string
	Help   string
	Labels []Label
	Value  float64

	Counter bool // the value only grows
}

// Sink is the process-wide go-metrics sink.
type Sink struct {
	mu       sync.Mutex // guards families
	families map[string]*family
}

type family struct {
	kind, help string
	series     map[string]*series // keyed by the formatted labels
}

type series struct {
	value float64 // for a summary, the sum
	count uint64  // for a summary, the number of samples
}

var _ gometrics.MetricSink = (*Sink)(nil)

// installGlobalSink creates a sink and installs it globally, because raft and memberlist emit to the
// global sink.
func installGlobalSink() (*Sink, error) {
	s := &Sink{families: map[string]*family{}}
	cfg := gometrics.DefaultConfig("")
	cfg.EnableHostname = false
	cfg.EnableRuntimeMetrics = false
	if _, err := gometrics.NewGlobal(cfg, s); err != nil {
		return nil, fmt.Errorf("collect metrics: %w", err)
	}
	return s, nil
}

// add updates one series. It ignores an update whose kind differs from the family's.
func (s *Sink) add(kind string, key []string, labels []Label, change func(*series)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	name := sanitizeMetricName(strings.Join(key, "_"))
	f := s.families[name]
	if f == nil {
		f = &family{kind: kind, series: map[string]*series{}}
		s.families[name] = f
	}
	if f.kind == kind {
		change(f.seriesFor(labels))
	}
}

func (f *family) seriesFor(labels []Label) *series {
	key := labelsText(labels)
	if f.series[key] == nil {
		f.series[key] = &series{}
	}
	return f.series[key]
}

// SetGauge implements gometrics.MetricSink, as do the methods below.
func (s *Sink) SetGauge(key []string, v float32) { s.SetGaugeWithLabels(key, v, nil) }

// SetGaugeWithLabels keeps the newest value.
func (s *Sink) SetGaugeWithLabels(key []string, v float32, labels []Label) {
	s.add(gauge, key, labels, func(x *series) { x.value = float64(v) })
}

// EmitKey does nothing, because Prometheus has no equivalent.
func (s *Sink) EmitKey([]string, float32) {}

// IncrCounter adds v to a counter.
func (s *Sink) IncrCounter(key []string, v float32) { s.IncrCounterWithLabels(key, v, nil) }

// IncrCounterWithLabels adds v to a labeled counter.
func (s *Sink) IncrCounterWithLabels(key []string, v float32, labels []Label) {
	s.add(counter, key, labels, func(x *series) { x.value += float64(v) })
}

// AddSample sums samples and counts them.
func (s *Sink) AddSample(key []string, v float32) { s.AddSampleWithLabels(key, v, nil) }

// AddSampleWithLabels sums samples and counts them.
func (s *Sink) AddSampleWithLabels(key []string, v float32, labels []Label) {
	s.add(summary, key, labels, func(x *series) {
		x.value += float64(v)
		x.count++
	})
}

// write writes own and the collected metrics in the Prometheus text format.
func (s *Sink) write(w io.Writer, own []Gauge) error {
	families := map[string]*family{}
	for _, g := range own {
		f := families[g.Name]
		if f == nil {
			f = &family{kind: gauge, help: g.Help, series: map[string]*series{}}
			if g.Counter {
				f.kind = counter
			}
			families[g.Name] = f
		}
		f.seriesFor(g.Labels).value = g.Value
	}

	// Format into a buffer, so that a slow client does not hold the lock that raft's updates need.
	var out bytes.Buffer
	writeFamilies(&out, families)
	s.mu.Lock()
	writeFamilies(&out, s.families)
	s.mu.Unlock()

	_, err := w.Write(out.Bytes())
	return err
}

func writeFamilies(out *bytes.Buffer, families map[string]*family) {
	for _, name := range slices.Sorted(maps.Keys(families)) {
		f := families[name]
		help := cmp.Or(f.help, "Emitted by the library named in the prefix; times are in milliseconds.")
		fmt.Fprintf(out, "# HELP %s %s\n", name, help)
		fmt.Fprintf(out, "# TYPE %s %s\n", name, f.kind)

		for _, labels := range slices.Sorted(maps.Keys(f.series)) {
			x := f.series[labels]
			value := strconv.FormatFloat(x.value, 'g', -1, 64)
			if f.kind == summary {
				fmt.Fprintf(out, "%s_sum%s %s\n", name, labels, value)
				fmt.Fprintf(out, "%s_count%s %d\n", name, labels, x.count)
				continue
			}
			fmt.Fprintf(out, "%s%s %s\n", name, labels, value)
		}
	}
}

// sanitizeMetricName replaces characters that are invalid in a metric name with underscores.
func sanitizeMetricName(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case '0' <= r && r <= '9', 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z':
			return r
		}
		return '_'
	}, s)
}

var labelEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

func labelsText(labels []Label) string {
	if len(labels) == 0 {
		return ""
	}

	all := make([]string, 0, len(labels))
	for _, l := range labels {
		value := labelEscapes.Replace(strings.ToValidUTF8(l.Value, "?"))
		all = append(all, sanitizeMetricName(l.Name)+`="`+value+`"`)
	}
	return "{" + strings.Join(all, ",") + "}"
}
