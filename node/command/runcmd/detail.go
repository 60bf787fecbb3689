package runcmd

import (
	"strings"
	"unicode/utf8"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/system/process"
)

// Limits of the details of an invocation, in bytes.
const (
	MaxDetail = 64 << 10 // encoded size

	// MaxInline is the largest output that is embedded in the details. Larger output is stored as a blob.
	MaxInline = 4 << 10

	// maxInlineSum limits the total inline output of an invocation.
	maxInlineSum = 48 << 10

	// stepOverhead is the maximum encoded size of a step without its output: 64-byte names, a
	// reason, four digests, numbers and keys.
	stepOverhead = 768

	maxName       = 64 // of a step or plugin
	maxReason     = 256
	detailVersion = 1
)

// Detail is a host's per-step report of an invocation. The signed result contains its digest.
type Detail struct {
	Version uint8        `msgpack:"v"`
	Steps   []StepDetail `msgpack:"s"` // the steps that were reached, in order
}

// StepDetail is the result of one step. Times are from the host's clock.
type StepDetail struct {
	Name    string                `msgpack:"n"`
	Plugin  string                `msgpack:"p"`
	State   fleet.InvocationState `msgpack:"s"`           // always a final state
	Skipped bool                  `msgpack:"k,omitempty"` // State is Success, as for SSM
	Code    int32                 `msgpack:"c"`           // exit code; -1 when nothing ran
	Started int64                 `msgpack:"b,omitempty"`
	Ended   int64                 `msgpack:"e,omitempty"`
	Reason  string                `msgpack:"r,omitempty"` // human-readable, at most 256 bytes
	Stdout  StreamDetail          `msgpack:"o"`
	Stderr  StreamDetail          `msgpack:"x"`
}

// StreamDetail describes one output stream of a step. A prefix of the stream is stored inline
// or in a blob; both are empty if storing failed.
type StreamDetail struct {
	Total  uint64       `msgpack:"t"` // bytes printed
	Digest fleet.Digest `msgpack:"d"` // SHA-256 of the full output
	Stored uint64       `msgpack:"s"` // bytes kept
	Inline []byte       `msgpack:"i,omitempty"`
	Blob   fleet.Digest `msgpack:"b"` // digest of the blob, whose size is Stored; zero when inline

	// Tail is the end of a truncated stream. It never overlaps the stored prefix.
	Tail []byte `msgpack:"l,omitempty"`
}

// embedded returns how much of the inline budget the stream uses.
func (s *StreamDetail) embedded() int { return len(s.Inline) + len(s.Tail) }

// Truncated reports whether less was kept than was printed.
func (s *StreamDetail) Truncated() bool { return s.Stored < s.Total }

// inlineBudget returns the total bytes of inline output allowed for a document with the given
// number of steps.
func inlineBudget(steps int) int {
	return max(0, min(maxInlineSum, MaxDetail-1024-steps*stepOverhead))
}

// Encode returns the encoding used to store and send the details.
func (d *Detail) Encode() []byte {
	d.Version = detailVersion
	return wire.MustMarshal(d)
}

// Blobs returns the digests of the output blobs.
func (d *Detail) Blobs() (all []fleet.Digest) {
	for i := range d.Steps {
		for _, s := range []*StreamDetail{&d.Steps[i].Stdout, &d.Steps[i].Stderr} {
			if !s.Blob.IsZero() {
				all = append(all, s.Blob)
			}
		}
	}
	return all
}

func badDetail(format string, args ...any) error {
	return fleet.Errorf(fleet.Invalid, "details: "+format, args...)
}

// ParseDetail reads details that another host wrote. Errors are of kind
// Invalid, or TooLarge.
func ParseDetail(b []byte) (*Detail, error) {
	if len(b) > MaxDetail {
		return nil, fleet.Errorf(fleet.TooLarge, "details: %d bytes, at most %d are allowed", len(b), MaxDetail)
	}

	var d Detail
	if err := wire.UnmarshalStrict(b, &d); err != nil {
		return nil, badDetail("%w", err)
	}
	if d.Version != detailVersion {
		return nil, badDetail("unknown version %d", d.Version)
	}
	if len(d.Steps) > document.MaxSteps {
		return nil, badDetail("%d steps, at most %d are allowed", len(d.Steps), document.MaxSteps)
	}

	for i := range d.Steps {
		s := &d.Steps[i]
		switch {
		case !validText(s.Name, maxName), !validText(s.Plugin, maxName):
			return nil, badDetail("step %d: step and plugin names must be valid UTF-8 of at most %d bytes", i, maxName)
		case !validText(s.Reason, maxReason):
			return nil, badDetail("step %d: reason must be valid UTF-8 of at most %d bytes", i, maxReason)
		case !s.State.Valid() || !s.State.Final():
			return nil, badDetail("step %d: state %d is not final", i, s.State)
		case s.Skipped && s.State != fleet.Success:
			return nil, badDetail("step %d: skipped with state %s", i, s.State)
		case s.Started < 0 || s.Ended < 0:
			return nil, badDetail("step %d: negative timestamp", i)
		}

		for _, stream := range []*StreamDetail{&s.Stdout, &s.Stderr} {
			if err := stream.check(); err != nil {
				return nil, badDetail("step %d: %w", i, err)
			}
		}
	}
	return &d, nil
}

func validText(s string, maxBytes int) bool { return len(s) <= maxBytes && utf8.ValidString(s) }

func (s *StreamDetail) check() error {
	switch {
	case s.Stored > s.Total:
		return badDetail("more output stored than printed")
	case uint64(len(s.Tail)) > min(s.Total-s.Stored, process.MaxTail):
		return badDetail("the end of the output is too long")
	case len(s.Inline) > MaxInline:
		return badDetail("%d bytes of output inline, at most %d are allowed", len(s.Inline), MaxInline)
	case len(s.Inline) > 0 && (!s.Blob.IsZero() || uint64(len(s.Inline)) != s.Stored):
		return badDetail("inline output has the wrong length or also references a blob")
	case len(s.Inline) == 0 && s.Blob.IsZero() && s.Stored != 0:
		return badDetail("stored output is neither inline nor in a blob")
	case len(s.Inline) > 0 && s.Stored == s.Total && fleet.Sum(s.Inline) != s.Digest:
		return badDetail("inline output does not match its digest")
	}
	return nil
}

// truncateText truncates s to at most n bytes without splitting a character, and replaces invalid UTF-8.
func truncateText(s string, n int) string {
	s = strings.ToValidUTF8(s, string(utf8.RuneError))
	if len(s) <= n {
		return s
	}
	return strings.ToValidUTF8(s[:n-len("…")], "") + "…"
}
