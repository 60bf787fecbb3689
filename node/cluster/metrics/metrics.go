// Package metrics shows what a host measures to Prometheus: what raft and
// memberlist tell go-metrics all the time, and figures of our own that are read
// when somebody asks.
//
// The text format is written here. go-metrics has a sink for Prometheus' client
// library, which would bring protobuf and ten more modules into a program that
// runs as root, for a format of two kinds of lines. Prometheus' own parser reads
// it in the tests.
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

// Kinds of families.
const (
	gauge   = "gauge"
	counter = "counter"
	summary = "summary" // without quantiles: a sum and a number of samples
)

// Label is a name and its value.
type Label = gometrics.Label

// Gauge is one figure of our own.
type Gauge struct {
	Name   string
	Help   string
	Labels []Label
	Value  float64

	Counter bool // the value only grows
}

// Sink keeps what is measured. It is the go-metrics sink of the process.
type Sink struct {
	mu       sync.Mutex // guards what follows
	families map[string]*family
}

type family struct {
	kind, help string
	series     map[string]*series // by labels, as written
}

type series struct {
	value float64 // of a summary, the sum
	count uint64  // of its samples
}

var _ gometrics.MetricSink = (*Sink)(nil)

// collect makes a sink and has raft and memberlist tell it what they measure,
// which they do for the whole process.
func collect() (*Sink, error) {
	s := &Sink{families: map[string]*family{}}
	cfg := gometrics.DefaultConfig("")
	cfg.EnableHostname, cfg.EnableRuntimeMetrics = false, false
	if _, err := gometrics.NewGlobal(cfg, s); err != nil {
		return nil, fmt.Errorf("collect metrics: %w", err)
	}
	return s, nil
}

// add changes one series; a family keeps the kind that it had first.
func (s *Sink) add(kind string, key []string, labels []Label, change func(*series)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name := nameOf(strings.Join(key, "_"))
	f := s.families[name]
	if f == nil {
		f = &family{kind: kind, series: map[string]*series{}}
		s.families[name] = f
	}
	if f.kind == kind {
		change(f.at(labels))
	}
}

func (f *family) at(labels []Label) *series {
	key := labelsText(labels)
	if f.series[key] == nil {
		f.series[key] = &series{}
	}
	return f.series[key]
}

// SetGauge is of go-metrics, as are all that follow.
func (s *Sink) SetGauge(key []string, v float32) { s.SetGaugeWithLabels(key, v, nil) }

// SetGaugeWithLabels keeps the newest value.
func (s *Sink) SetGaugeWithLabels(key []string, v float32, labels []Label) {
	s.add(gauge, key, labels, func(x *series) { x.value = float64(v) })
}

// EmitKey has no like in Prometheus.
func (s *Sink) EmitKey([]string, float32) {}

// IncrCounter counts.
func (s *Sink) IncrCounter(key []string, v float32) { s.IncrCounterWithLabels(key, v, nil) }

// IncrCounterWithLabels counts.
func (s *Sink) IncrCounterWithLabels(key []string, v float32, labels []Label) {
	s.add(counter, key, labels, func(x *series) { x.value += float64(v) })
}

// AddSample sums samples and counts them.
func (s *Sink) AddSample(key []string, v float32) { s.AddSampleWithLabels(key, v, nil) }

// AddSampleWithLabels sums samples and counts them.
func (s *Sink) AddSampleWithLabels(key []string, v float32, labels []Label) {
	s.add(summary, key, labels, func(x *series) { x.value += float64(v); x.count++ })
}

// write writes own and all that was measured, in Prometheus' text format.
func (s *Sink) write(w io.Writer, own []Gauge) error {
	var out bytes.Buffer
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
		f.at(g.Labels).value = g.Value
	}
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
		fmt.Fprintf(out, "# HELP %s %s\n", name, cmp.Or(f.help, "Measured by the library of that name; times are in milliseconds."))
		fmt.Fprintf(out, "# TYPE %s %s\n", name, f.kind)
		for _, labels := range slices.Sorted(maps.Keys(f.series)) {
			x := f.series[labels]
			value := strconv.FormatFloat(x.value, 'g', -1, 64)
			if f.kind == summary {
				fmt.Fprintf(out, "%s_sum%s %s\n%s_count%s %d\n", name, labels, value, name, labels, x.count)
				continue
			}
			fmt.Fprintf(out, "%s%s %s\n", name, labels, value)
		}
	}
}

// nameOf makes a name of letters, digits and underlines.
func nameOf(s string) string {
	return strings.Map(func(r rune) rune {
		if r == '_' || r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' {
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
		all = append(all, nameOf(l.Name)+`="`+labelEscapes.Replace(strings.ToValidUTF8(l.Value, "?"))+`"`)
	}
	return "{" + strings.Join(all, ",") + "}"
}
