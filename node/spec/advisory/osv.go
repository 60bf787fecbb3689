package advisory

// Vendors publish their advisories in the OSV format (https://ossf.github.io/osv-schema/). One OSV
// record can cover many releases. It has an item like this for each affected package:
//
//	{"package": {"ecosystem": "Debian:12", "name": "openssh"},
//	 "ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}, {"fixed": "1:9.2p1-2"}]}]}
//
// This file reduces an OSV record to one Record per release. osv_ranges.go converts the events, and
// osv_severity.go chooses the rating.
//
// The same reader accepts the catalog of known exploited vulnerabilities (KEV) from the US agency
// CISA. The records of that catalog are stored as if KEV were a release.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// maxRecord limits one OSV record or catalog, in bytes of JSON.
const maxRecord = 32 << 20

// document is either an OSV record or CISA's catalog. The input does not declare its format, so
// both are decoded into this type, and the fields of the other format stay empty.
type document struct {
	// The fields of an OSV record.
	ID, Summary, Details           string
	Published, Modified, Withdrawn string
	Upstream, Aliases, Related     []string
	Severity                       []osvSeverity
	Affected                       []osvAffected
	References                     []struct{ Type, URL string }

	// The fields of the catalog.
	DateReleased    string
	Vulnerabilities []struct{ CVEID, VulnerabilityName string }
}

type osvSeverity struct{ Type, Score string }

type osvAffected struct {
	Package struct{ Ecosystem, Name string }
	Ranges  []struct {
		Type   string
		Events []map[string]string
	}
	Versions  json.RawMessage // long, and needed only without ranges
	Ecosystem struct {
		Urgency  string
		Binaries json.RawMessage // its form depends on the vendor
	} `json:"ecosystem_specific"`
	Database struct {
		CVEs struct{ CVEs []struct{ ID string } } `json:"cves_map"` // those of an Ubuntu notice that concern this package
	} `json:"database_specific"`
}

// ErrNoAdvisories is the error for JSON that is neither OSV nor CISA's catalog.
var ErrNoAdvisories = errors.New("expected OSV records or CISA's catalog of known exploited vulnerabilities, as JSON")

// ReadJSON passes on the records of each release. The input is CISA's catalog, or OSV records one
// after another or in an array. It holds only one record in memory.
//
// An invalid record does not stop it: it reads the others, and returns an InvalidRecordsError.
// Malformed JSON does, because the rest of the input may be missing.
func ReadJSON(r io.Reader, isArray bool, take func(Release, *Record) error) error {
	limited := &io.LimitedReader{R: r, N: maxRecord}
	in := json.NewDecoder(limited)
	if isArray {
		if _, err := in.Token(); err != nil {
			return err
		}
	}

	invalid := new(InvalidRecordsError)
	for first := true; in.More(); first = false {
		var d document
		decodeErr := in.Decode(&d)
		if limited.N == 0 {
			return fleet.Errorf(fleet.TooLarge, "a record exceeds %d MiB", maxRecord>>20)
		}
		limited.N = maxRecord // the limit applies to each record

		// After a field of the wrong type, the decoder still reads the rest of the record. Only that
		// record is then invalid.
		wrongType, isTypeError := errors.AsType[*json.UnmarshalTypeError](decodeErr)
		if decodeErr != nil && !isTypeError {
			return fmt.Errorf("invalid or incomplete JSON in the record at byte %d: %w", in.InputOffset(), decodeErr)
		}

		// SUSE's feed has an otherwise valid record with the ID "SUSE-SU-403 Forbidden-1".
		d.ID = strings.ReplaceAll(d.ID, " ", "_")

		if problem := d.problem(wrongType); problem != "" {
			if first && !d.isAdvisoryData() {
				return ErrNoAdvisories
			}
			invalid.add(fmt.Sprintf("invalid record %.64q before byte %d: %s", d.ID, in.InputOffset(), problem))
			continue
		}
		if err := d.emitRecords(take, invalid); err != nil {
			return err
		}
	}

	if !readEnd(in, isArray) {
		return fmt.Errorf("invalid or incomplete JSON after byte %d", in.InputOffset())
	}
	if invalid.Count > 0 {
		return invalid
	}
	return nil
}

// isAdvisoryData tells an invalid record or catalog from an unrelated file, which callers skip.
func (d *document) isAdvisoryData() bool {
	isRecord := d.ID != "" && d.Modified != ""
	return isRecord || len(d.Affected) > 0 || d.DateReleased != ""
}

// problem returns why a document cannot be used, or "". wrongType is from decoding it, and can be nil.
func (d *document) problem(wrongType *json.UnmarshalTypeError) string {
	isCatalog := len(d.Vulnerabilities) > 0 && d.DateReleased != ""
	switch {
	case wrongType != nil:
		return fmt.Sprintf("the field %.64q has the wrong type", wrongType.Field)
	case isCatalog:
		return ""
	case !recordID.MatchString(d.ID) || parseTime(d.Modified) == 0:
		return "expected an id, and a modified time in RFC 3339 format"
	}
	return ""
}

// readEnd consumes the closing bracket of an array, and reports whether the input ends properly.
func readEnd(in *json.Decoder, isArray bool) bool {
	if isArray {
		if end, err := in.Token(); err != nil || end != json.Delim(']') {
			return false
		}
	}
	_, err := in.Token()
	return errors.Is(err, io.EOF)
}

var (
	cveID    = lazyregexp.New(`^CVE-[0-9]{4}-[0-9]{4,12}$`)
	recordID = lazyregexp.New(`^[A-Za-z][A-Za-z0-9_.:-]{2,63}$`)

	// trackerID captures the CVE in the ID of a record about one CVE, such as DEBIAN-CVE-2024-6387.
	trackerID = lazyregexp.New(`^(?:[A-Z]+-)?(CVE-[0-9]{4}-[0-9]{4,12})$`)

	// securityNotice matches the advisories that count even without a CVE.
	securityNotice = lazyregexp.New(`SA-|-SU-|^(USN|DLA)-`)

	// vendorRating captures the rating that starts a summary, or else the one that ends a URL.
	vendorRating = lazyregexp.New(`(?i)^(critical|important|moderate|low):|classification/#(\w+)$`)
)

// IsCVE reports whether id has the form CVE-2024-6387.
func IsCVE(id string) bool { return cveID.MatchString(id) }

// onlyCVEs returns the distinct CVEs among ids, sorted. It overwrites ids.
func onlyCVEs(ids []string) []string {
	cves := slices.DeleteFunc(ids, func(id string) bool { return !IsCVE(id) })
	return slices.Compact(slices.Sorted(slices.Values(cves)))
}

// parseTime returns a Unix time, or 0 if text is invalid.
func parseTime(text string) int64 {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return max(t.Unix(), 0)
		}
	}
	return 0
}

// emitRecords passes on the records of a document that has no problem.
func (d *document) emitRecords(take func(Release, *Record) error, invalid *InvalidRecordsError) error {
	switch {
	case len(d.Vulnerabilities) > 0:
		return d.emitCatalogRecords(take, invalid)
	case strings.HasPrefix(d.ID, "LSN-"): // live patches do not change a package
		return nil
	}
	return d.reduceOSV(take)
}

// emitCatalogRecords passes on one Record for each vulnerability in CISA's catalog, or adds it to invalid.
func (d *document) emitCatalogRecords(take func(Release, *Record) error, invalid *InvalidRecordsError) error {
	for _, v := range d.Vulnerabilities {
		if !IsCVE(v.CVEID) {
			invalid.add(fmt.Sprintf("invalid record %.64q in the catalog: expected a CVE", v.CVEID))
			continue
		}
		record := &Record{
			ID:        v.CVEID,
			CVEs:      []string{v.CVEID},
			Summary:   summary(v.VulnerabilityName),
			Published: parseTime(d.DateReleased),
		}
		if err := take(KEV, record); err != nil {
			return err
		}
	}
	return nil
}

// reduceOSV passes on one Record for each supported release that a valid OSV record affects.
func (d *document) reduceOSV(take func(Release, *Record) error) error {
	common := Record{
		ID:        d.ID,
		Published: cmp.Or(parseTime(d.Published), parseTime(d.Modified)),
		Modified:  parseTime(d.Modified),
		Withdrawn: d.Withdrawn != "",
		CVEs:      d.cves(),
		Summary:   summary(cmp.Or(d.Summary, d.Details)),
		Severity:  d.severity(),
		Streams:   streamsIn(d.Summary),
	}
	if len(common.CVEs) == 0 {
		return nil // not a security advisory
	}

	var releases []Release // the keys of records, in the order of the input
	records := map[Release]*Record{}
	for i := range d.Affected {
		a := &d.Affected[i]
		release, channel := parseEcosystem(a.Package.Ecosystem, a.Package.Name)
		if release == "" {
			continue // not a supported distribution
		}

		record := records[release]
		if record == nil {
			record = new(common) // a copy
			records[release] = record
			releases = append(releases, release)
		}

		// A record has the highest severity of its packages.
		severity := cmp.Or(normalizeSeverity(a.Ecosystem.Urgency), common.Severity)
		isFirstPackage := record.Affected == nil
		if isFirstPackage || isMoreSevere(severity, record.Severity) {
			record.Severity = severity
		}
		record.add(release, channel, a)
	}

	addEarlier(releases, records)
	for _, release := range releases {
		if err := take(release, records[release]); err != nil {
			return err
		}
	}
	return nil
}

// cves returns the vulnerabilities that a record is about. If its ID names a CVE, only that one
// counts, although the record can list others as related. A security notice without any CVE is
// reported under its own ID.
func (d *document) cves() []string {
	if m := trackerID.FindStringSubmatch(d.ID); m != nil {
		return []string{m[1]}
	}

	related := d.Related
	for _, r := range d.References {
		if r.Type == "REPORT" { // AlmaLinux lists some CVEs only here
			related = append(related, strings.TrimSuffix(path.Base(r.URL), ".html"))
		}
	}

	// The first of these lists that has a CVE decides.
	for _, ids := range [][]string{d.Upstream, d.Aliases, related} {
		if ids = onlyCVEs(ids); len(ids) > 0 {
			return ids
		}
	}
	if securityNotice.MatchString(d.ID) {
		return []string{d.ID}
	}
	return nil
}

// summary shortens text to one line.
func summary(text string) string {
	const limit = 160 // characters

	// Examine only the start of a long text, with room for multibyte characters and extra spaces.
	start := text[:min(len(text), 8*limit)]
	oneLine := strings.Join(strings.Fields(start), " ")
	runes := []rune(oneLine)
	if len(runes) > limit {
		return string(runes[:limit-3]) + "..."
	}
	return string(runes)
}
