package advisory

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/textlist"
)

// A release's file is gzip-compressed JSON: a header, and then one Record on each line.
const (
	fileVersion = 1

	// MaxFile and maxPlain limit a file's bytes with and without compression.
	MaxFile, maxPlain = 64 << 20, 512 << 20

	// FileSuffix follows the release in the name of its file.
	FileSuffix = ".fleet-advisories"
)

type header struct {
	Version int     `json:"Version"`
	Release Release `json:"Release"`
}

// Record is an advisory, reduced to one release.
type Record struct {
	ID        string     `json:"ID"`
	Published int64      `json:"Published"` // Unix time
	Modified  int64      `json:"Modified,omitempty"`
	Withdrawn bool       `json:"Withdrawn,omitempty"`
	CVEs      []string   `json:"CVEs"` // ID, if the advisory names none
	Summary   string     `json:"Summary,omitempty"`
	Severity  string     `json:"Severity,omitempty"`
	Streams   []string   `json:"Streams,omitempty"` // the module streams that the summary names
	Affected  []Affected `json:"Affected,omitempty"`
	Earlier   []Earlier  `json:"Earlier,omitempty"` // see foreign.go

	siblings []Release // the releases of the OSV record that this one comes from; not stored
}

// Affected is a range of versions of some packages.
type Affected struct {
	Names []string `json:"Names"`
	Span
	CVEs     []string `json:"CVEs,omitempty"`     // if fewer than the record's
	Binaries []string `json:"Binaries,omitempty"` // built from the sources in Names; see builds.go

	record  *Record
	tracker bool      // the record describes one CVE, and not one update
	omitted *omission // set if the record lacks this entry; see modules.go
}

// Span is a range of versions. An empty bound is open.
type Span struct {
	Introduced string `json:"Introduced,omitempty"`
	Fixed      string `json:"Fixed,omitempty"`
	Last       string `json:"Last,omitempty"` // the last affected version
	Channel    string `json:"Channel,omitempty"`
	Unreadable bool   `json:"Unreadable,omitempty"` // the vendor's versions are malformed
}

// Writer writes the file of a release. Equal records give equal bytes.
type Writer struct {
	zip *gzip.Writer
	out *json.Encoder
}

// NewWriter starts a file.
func NewWriter(w io.Writer, release Release) (*Writer, error) {
	zip := gzip.NewWriter(w)
	out := json.NewEncoder(zip)
	return &Writer{zip, out}, out.Encode(header{fileVersion, release})
}

// Add appends a record.
func (w *Writer) Add(r *Record) error { return w.out.Encode(r) }

// Close completes the file.
func (w *Writer) Close() error { return w.zip.Close() }

// ReadReduced passes on the records of a decompressed file from a Writer.
func ReadReduced(r io.Reader, take func(Release, *Record) error) error {
	in := json.NewDecoder(bounded.Reader(r, maxPlain))
	var h header
	if err := in.Decode(&h); err != nil || h.Version != fileVersion || !h.Release.Valid() {
		return fleet.Errorf(fleet.Invalid, "the advisory file is damaged, or from a newer release of fleet (version %d)", h.Version)
	}

	for {
		record := new(Record)
		if err := in.Decode(record); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("invalid advisory file: %w", err)
		}
		if err := take(h.Release, record); err != nil {
			return err
		}
	}
}

// Data is the index of a release's records. It is read-only.
type Data struct {
	Release Release
	Newest  time.Time // as in Set; the caller of Load sets it

	byName map[string][]*Affected
	effort map[string]int     // by name; see Effort
	byCVE  map[string]*Record // the record with the fewest other CVEs
	kernel map[string]bool    // the CVEs of kernel packages

	earlier map[string][]*Earlier // by name
}

// Load reads a file from a Writer. Of several versions of a record, the newest counts.
func Load(r io.Reader) (*Data, error) {
	zip, err := gzip.NewReader(r)
	if err != nil {
		return nil, fmt.Errorf("invalid advisory file: %w", err)
	}

	d := &Data{
		byName: map[string][]*Affected{},
		effort: map[string]int{},
		byCVE:  map[string]*Record{},
		kernel: map[string]bool{},

		earlier: map[string][]*Earlier{},
	}
	var records []*Record
	newest := map[string]int64{} // the latest Modified of each record ID
	names := namePool{}
	err = ReadReduced(zip, func(release Release, record *Record) error {
		d.Release = release
		records = append(records, record)
		newest[record.ID] = max(newest[record.ID], record.Modified)

		// Release 0.4.0 stored the stream 389-ds:1.4 as ds:1.4, so read the summary again.
		if len(record.Streams) > 0 {
			record.Streams = textlist.Union(record.Streams, streamsIn(record.Summary))
		}

		for _, a := range record.Affected {
			names.intern(a.Names)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	records = slices.DeleteFunc(records, func(r *Record) bool { return r.Withdrawn || r.Modified != newest[r.ID] })
	if d.Release.distribution().partialModules {
		completeModules(records)
	}
	for _, record := range records {
		d.index(record)
	}
	return d, nil
}

// namePool keeps one copy of each package name in memory. Ubuntu repeats the names of its kernels
// in thousands of records.
type namePool map[string]string

// intern replaces each name with the pool's copy.
func (pool namePool) intern(names []string) {
	for i, name := range names {
		if _, seen := pool[name]; !seen {
			pool[name] = name
		}
		names[i] = pool[name]
	}
}

// index adds a record to the maps, and takes ownership of it: it completes each Affected entry, and
// drops the entry's Names, which have become keys of byName.
func (d *Data) index(r *Record) {
	tracker := trackerID.MatchString(r.ID)
	kernel := false
	for i := range r.Affected {
		a := &r.Affected[i]
		a.record = r
		a.tracker = tracker
		if a.CVEs == nil {
			a.CVEs = r.CVEs
		}

		for _, name := range a.Names {
			d.byName[name] = append(d.byName[name], a)
			d.effort[name] += len(a.CVEs)
		}
		kernel = kernel || slices.ContainsFunc(a.Names, d.Release.namesKernel)
		a.Names = nil
	}

	for i := range r.Earlier {
		e := &r.Earlier[i]
		if e.CVEs == nil {
			e.CVEs = r.CVEs
		}
		d.earlier[e.Name] = append(d.earlier[e.Name], e)
	}

	// The record with the fewest CVEs describes each of them best. One from the vendor's tracker,
	// such as DEBIAN-CVE-2024-6387, is about that CVE alone, so it always wins.
	for _, cve := range r.CVEs {
		if known := d.byCVE[cve]; known == nil || tracker || len(r.CVEs) < len(known.CVEs) {
			d.byCVE[cve] = r
		}
		if kernel {
			d.kernel[cve] = true
		}
	}
}

// Describe returns the most specific record about a CVE, or nil. d can be nil.
func (d *Data) Describe(cve string) *Record {
	if d == nil {
		return nil
	}
	return d.byCVE[cve]
}

// InKernel reports whether a CVE affects a kernel.
func (d *Data) InKernel(cve string) bool { return d.kernel[cve] }
