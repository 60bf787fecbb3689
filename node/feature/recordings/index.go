package recordings

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/personname"
)

const (
	day = 24 * time.Hour

	// File name suffixes. They carry the format version and select the retention.
	longTerm  = ".year.v1"  // recorded and emergency sessions
	shortTerm = ".month.v1" // all others

	maxLine   = 256 << 10 // a summary at its limits, with every byte escaped
	maxRecent = 4096
)

// retention counts from the start of a file's day. The extra days cover that day and
// the longest session.
var retention = map[string]time.Duration{longTerm: Retention + 3*day, shortTerm: 33 * day}

// index stores a voter's session summaries as JSON lines, in files named after the UTC
// day on which the sessions began. It only appends; of several lines for one session,
// the first with the highest stage counts.
type index struct {
	host Host
	used atomic.Int64 // bytes

	mu     sync.Mutex              // held while files change; guards recent
	recent map[fleet.CommandID]int // stages written lately, so that retries add no lines
}

// Stages of a summary, in ascending order of completeness.
const (
	stageOrphan  = iota + 1 // only the recording exists
	stageCommand            // the host has not reported
	stageOpen
	stageEnded
)

func stage(s *fleet.SessionSummary) int {
	switch {
	case s.Ending != "":
		return stageEnded
	case s.Source != "":
		return stageOpen
	case s.InstanceId != "":
		return stageCommand
	}
	return stageOrphan
}

func (x *index) dir() string  { return x.host.File("session-index") }
func (x *index) limit() int64 { return x.host.Disk().Quarter() / 2 }

func dayOf(t fleet.Instant) string { return time.Unix(0, t.Nanos()).UTC().Format(time.DateOnly) }

func (x *index) add(s *fleet.SessionSummary) error {
	line, err := json.Marshal(s)
	if err != nil {
		return err
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	if x.recent[s.CommandId] >= stage(s) {
		return nil
	}
	if x.used.Load()+int64(len(line)) >= x.limit() {
		return fleet.Errorf(fleet.Unavailable, "%s has no space for session summaries", x.host.Name())
	}

	suffix := longTerm
	if s.Recorded == fleet.RecordedNo && !s.Emergency {
		suffix = shortTerm
	}
	path := filepath.Join(x.dir(), dayOf(s.Began)+suffix)

	// The newline comes first, to separate this line from one that a crash cut short.
	line = append([]byte{'\n'}, line...)
	durable := s.Emergency // such a session has no command that also records it
	n, err := appendFile(path, line, durable)
	x.used.Add(int64(n)) // a failed write can use space too
	if err != nil {
		return fmt.Errorf("store session summary: %w", err)
	}

	if x.recent == nil || len(x.recent) >= maxRecent {
		x.recent = map[fleet.CommandID]int{}
	}
	x.recent[s.CommandId] = stage(s)
	if s.Emergency {
		x.host.Log("sessions").Warn("emergency session reported", "session", s.CommandId, "host", s.Name,
			"account", s.User, "source", s.Source, "ending", s.Ending)
	}
	return nil
}

// appendFile creates the file and its directory if necessary.
func appendFile(path string, b []byte, durable bool) (int, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return 0, err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	n, err := f.Write(b)
	if err == nil && durable {
		err = f.Sync()
	}
	return n, errors.Join(err, f.Close())
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// sweep removes expired files and measures the rest. It continues after an error.
func (x *index) sweep() error {
	x.mu.Lock()
	defer x.mu.Unlock()

	entries, err := os.ReadDir(x.dir())
	var used int64
	for _, e := range entries {
		if !enrollment.Owns("session-index/" + e.Name()) {
			continue // fleet did not create this file
		}
		if x.isExpired(e.Name()) {
			removeErr := os.Remove(filepath.Join(x.dir(), e.Name()))
			err = errors.Join(err, removeErr)
			continue
		}
		if info, infoErr := e.Info(); infoErr == nil {
			used += info.Size()
		}
	}

	x.used.Store(used)
	return ignoreMissing(err)
}

// isExpired reports whether a file such as "2026-01-02.month.v1" is past its retention. A file with
// an unknown suffix never expires.
func (x *index) isExpired(name string) bool {
	date, suffix, _ := strings.Cut(name, ".")
	keep, known := retention["."+suffix]
	if !known {
		return false
	}
	oldestKept := x.host.Now().Add(-keep)
	return date < oldestKept.UTC().Format(time.DateOnly)
}

// days returns the days that have files, newest first.
func (x *index) days() ([]string, error) {
	entries, err := os.ReadDir(x.dir())
	var days []string
	for _, e := range slices.Backward(entries) {
		date, _, _ := strings.Cut(e.Name(), ".")
		days = append(days, date)
	}
	return slices.Compact(days), ignoreMissing(err)
}

// scan visits the summaries in a file whose IDs have the prefix. It skips torn lines.
func (x *index) scan(name, prefix string, visit func(*fleet.SessionSummary)) error {
	f, err := os.Open(filepath.Join(x.dir(), name))
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close() //nolint:errcheck // read only

	// The ID is the first field, so other sessions can be skipped without decoding them.
	start := []byte(`{"CommandId":"` + prefix)
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, maxLine)
	lines.Split(scanShortLines)
	for lines.Scan() {
		if !bytes.HasPrefix(lines.Bytes(), start) {
			continue
		}
		var s fleet.SessionSummary
		if json.Unmarshal(lines.Bytes(), &s) == nil && s.Validate() == nil {
			visit(&s)
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read %s: %w", f.Name(), err)
	}
	return nil
}

// scanShortLines is like bufio.ScanLines, but skips what is too long for a summary, such as the NUL
// bytes that a power cut leaves.
func scanShortLines(data []byte, atEOF bool) (advance int, line []byte, err error) {
	if len(data) >= maxLine && bytes.IndexByte(data, '\n') < 0 {
		return len(data), nil, nil
	}
	return bufio.ScanLines(data, atEOF)
}

// list returns one page of this voter's summaries.
func (x *index) list(ctx context.Context, q *fleet.ListSessionSummariesRequest) ([]fleet.SessionSummary, error) {
	days, err := x.days()
	if err != nil {
		return nil, err
	}

	p := newPage(q)
	for _, date := range days {
		if len(p.found) >= p.size || date < dayOf(q.Since) {
			break
		}

		// NextToken starts with the date of the previous page's last summary, so it compares with dates.
		tooNew := q.Until != 0 && date > dayOf(q.Until)
		onEarlierPage := q.NextToken != "" && date > q.NextToken
		if tooNew || onEarlierPage {
			continue
		}

		longErr := x.scan(date+longTerm, q.Prefix, p.add)
		shortErr := x.scan(date+shortTerm, q.Prefix, p.add)
		if err := errors.Join(longErr, shortErr, ctx.Err()); err != nil {
			return nil, err
		}
	}
	return p.trim(), nil
}

// page collects the newest summaries that match a query, in bounded memory.
type page struct {
	query *fleet.ListSessionSummariesRequest
	size  int
	found map[fleet.CommandID]fleet.SessionSummary
}

func newPage(q *fleet.ListSessionSummariesRequest) *page {
	return &page{
		query: q,
		size:  min(max(q.MaxResults, 1), fleet.MaxSessionsPage),
		found: map[fleet.CommandID]fleet.SessionSummary{},
	}
}

// matches reports whether a summary passes every filter of the query.
func (p *page) matches(s *fleet.SessionSummary) bool {
	q := p.query
	onHost := q.Host == s.Name || q.Host == string(s.InstanceId)
	byOperator := q.Operator == s.Operator
	if q.OrPerson {
		byOperator = personname.MatchesAny([]string{s.Operator, s.Person}, q.Operator)
	}

	switch {
	case !strings.HasPrefix(string(s.CommandId), q.Prefix):
		return false
	case q.Host != "" && !onHost:
		return false
	case q.User != "" && q.User != s.User:
		return false
	case q.Operator != "" && !byOperator:
		return false
	}

	tooOld := s.Began <= q.Since
	tooNew := q.Until != 0 && s.Began >= q.Until
	if tooOld || tooNew {
		return false
	}
	onEarlierPage := q.NextToken != "" && s.Position() >= q.NextToken
	return !onEarlierPage
}

func (p *page) add(s *fleet.SessionSummary) {
	if !p.matches(s) {
		return
	}
	if have, ok := p.found[s.CommandId]; !ok || stage(s) > stage(&have) {
		p.found[s.CommandId] = *s
	}

	// Trimming sorts all summaries, so wait until there is a whole page to drop.
	if len(p.found) > 2*p.size {
		p.trim()
	}
}

// trim drops what does not fit on the page and returns the rest, newest first.
func (p *page) trim() []fleet.SessionSummary {
	all := slices.AppendSeq([]fleet.SessionSummary{}, maps.Values(p.found))
	slices.SortFunc(all, func(a, b fleet.SessionSummary) int {
		return cmp.Or(cmp.Compare(b.Began, a.Began), cmp.Compare(b.CommandId, a.CommandId))
	})

	n := min(len(all), p.size)
	for _, s := range all[n:] {
		delete(p.found, s.CommandId)
	}
	return all[:n]
}
