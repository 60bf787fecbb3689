package cves

// Vendors publish security advisories as OSV records, in archives that cover many OS releases.
// This file reduces such input to one compact file for each release, which can then be imported.
// Input can be wrapped in several layers, as in a .tar.gz of JSON files: readStream removes them.

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ulikunitz/xz"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/spec/advisory"
	"fleet/node/system/outbound"
)

// Reduced is the output file with the advisories of one OS release.
type Reduced struct {
	Release advisory.Release `json:"Release"`
	Records int              `json:"Records"`
	Newest  time.Time        `json:"Newest"`
	Path    string           `json:"-"`

	ids     map[string]bool
	inForce bool // some record is not withdrawn
	file    *os.File
	out     *advisory.Writer
}

// Reducer streams advisories from any number of sources into one temporary file for each release.
type Reducer struct {
	Keep     func(advisory.Release) bool // nil keeps all
	Now      time.Time
	Progress func(text string)

	Skipped map[advisory.Release]bool // the releases that Keep has rejected
	Notes   []string                  // warnings for the user

	dir      string
	releases map[advisory.Release]*Reduced
	seen     int    // records of supported releases
	reading  string // the name of the current file or member of an archive
	invalid  advisory.InvalidRecordsError
}

// LeftOut returns an error that names the invalid records that Read has skipped, or nil.
func (r *Reducer) LeftOut() error {
	if r.invalid.Count == 0 {
		return nil
	}
	return fmt.Errorf("left out %s, so CVEs may be missing: %w", operator.Count(r.invalid.Count, "advisory record"), &r.invalid)
}

// Close removes the files.
func (r *Reducer) Close() {
	for _, one := range r.releases {
		_ = one.file.Close() //nolint:errcheck // it is removed
	}
	if r.dir != "" {
		_ = rmtree.All(r.dir) //nolint:errcheck // it is temporary
	}
}

// Read reads files, folders and https URLs, and returns the complete files. Check LeftOut afterward.
func (r *Reducer) Read(ctx context.Context, sources []string) (all []*Reduced, err error) {
	r.releases = map[advisory.Release]*Reduced{}
	r.Skipped = map[advisory.Release]bool{}
	r.dir, err = os.MkdirTemp("", "fleet-advisories-")
	if err != nil {
		return nil, err
	}

	for _, source := range sources {
		name, err := r.readSource(ctx, source)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if _, namesFile := errors.AsType[*fs.PathError](err); namesFile {
			return nil, err
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}

	return r.finish()
}

// finish completes the files. It omits a release whose records are all withdrawn, as happens when
// its vendor stops covering it.
func (r *Reducer) finish() (all []*Reduced, _ error) {
	for _, release := range slices.Sorted(maps.Keys(r.releases)) {
		one := r.releases[release]
		if !one.inForce {
			r.Notes = append(r.Notes, fmt.Sprintf("left out %s, because all of its advisories are withdrawn", release))
			continue
		}
		if err := one.finish(); err != nil {
			return nil, err
		}
		all = append(all, one)
	}

	if r.seen == 0 && r.invalid.Count > 0 {
		return nil, fmt.Errorf("there are no valid advisories: %w", &r.invalid)
	}
	if len(all) == 0 && len(r.releases) > 0 {
		return nil, fleet.Errorf(fleet.Conflict, "no advisories remain: %s", strings.Join(r.Notes, "; "))
	}
	return all, nil
}

// readSource reads one file, folder or URL. It also returns the name to use for it in errors.
func (r *Reducer) readSource(ctx context.Context, source string) (name string, err error) {
	name = source
	before := r.seen + r.invalid.Count
	if strings.Contains(source, "://") {
		name, err = r.download(ctx, source)
	} else {
		err = r.readPath(ctx, source)
	}
	if err != nil {
		return name, err
	}

	if r.seen+r.invalid.Count == before {
		return name, errors.New("it has no advisories for Debian, Ubuntu, AlmaLinux, Rocky Linux, Red Hat or SUSE, and is not CISA's catalog")
	}
	return name, nil
}

// finish closes the file of a release, and checks that it can be imported.
func (r *Reduced) finish() error {
	if err := errors.Join(r.out.Close(), r.file.Close()); err != nil {
		return err
	}

	info, err := os.Stat(r.Path)
	if err != nil {
		return err
	}
	if info.Size() > advisory.MaxFile {
		return fleet.Errorf(fleet.TooLarge, "the advisories for %s exceed %d MiB after compression", r.Release, advisory.MaxFile>>20)
	}
	if r.Newest.IsZero() {
		return fleet.Errorf(fleet.Conflict, "all advisories for %s are withdrawn, undated or dated in the future", r.Release).
			WithHint("check this machine's clock")
	}

	r.Records = len(r.ids)
	return nil
}

// download reads the advisories at a URL. It returns the URL without the parts that can be secret.
func (r *Reducer) download(ctx context.Context, address string) (name string, _ error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" || u.User != nil {
		return "invalid URL", errors.New("expected https://HOST/PATH, without a user or password")
	}

	name = u.Host + u.Path
	r.Progress("downloading " + name)
	f, err := os.Create(filepath.Join(r.dir, "download"))
	if err != nil {
		return name, err
	}
	err = outbound.Fetch(ctx, outbound.Request{URL: address}, f)
	if err := errors.Join(err, f.Close()); err != nil {
		return name, err
	}
	return name, r.readFile(ctx, f.Name())
}

var inputExtensions = []string{".json", ".jsonl", ".zip", ".tar", ".gz", ".tgz", ".xz", advisory.FileSuffix}

// isInput reports whether a file in a folder or archive is read.
func isInput(name string) bool {
	name = strings.ToLower(filepath.ToSlash(name))
	hidden := strings.HasPrefix(path.Base(name), ".")
	return !hidden && slices.Contains(inputExtensions, path.Ext(name))
}

func (r *Reducer) readPath(ctx context.Context, root string) error {
	info, err := os.Stat(root)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return r.readFile(ctx, root)
	}

	// The trailing separator makes WalkDir follow a root that is a symbolic link.
	return filepath.WalkDir(root+string(filepath.Separator), func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		relative, _ := filepath.Rel(root, name) //nolint:errcheck // it is below root
		ignored := strings.HasPrefix(d.Name(), ".") || d.Name() == "lost+found"
		switch {
		case d.IsDir() && relative != "." && ignored:
			return fs.SkipDir
		case d.IsDir(), !isInput(name):
			return nil
		}
		return wrapMemberError(relative, r.readFile(ctx, name))
	})
}

// wrapMemberError adds the name of a folder's or archive's member to its error. It drops
// ErrNoAdvisories, because a folder or archive may also contain unrelated JSON files.
func wrapMemberError(name string, err error) error {
	if err == nil || errors.Is(err, advisory.ErrNoAdvisories) {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

// readFile reads one file of any format. Zip archives need random access, so they are handled here
// instead of in readStream.
func (r *Reducer) readFile(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read

	r.reading = filepath.Base(name)
	in := bufio.NewReader(f)
	if start, _ := in.Peek(len(zipMagic)); string(start) != zipMagic { //nolint:errcheck // a short file is not an archive
		return r.readStream(ctx, in, 0)
	}

	archive, err := zip.OpenReader(name)
	if err != nil {
		return fmt.Errorf("%w; the download may be incomplete", err)
	}
	defer archive.Close() //nolint:errcheck // only read

	for _, member := range archive.File {
		if !isInput(member.Name) {
			continue
		}
		r.reading = member.Name
		content, err := member.Open()
		if err == nil {
			in.Reset(content)
			err = errors.Join(r.readStream(ctx, in, 1), content.Close())
		}
		if err := wrapMemberError(member.Name, err); err != nil {
			return err
		}
	}
	return nil
}

// The first bytes of each format.
const (
	zipMagic     = "PK"
	gzipMagic    = "\x1f\x8b"
	xzMagic      = "\xfd7zXZ"
	utf8BOM      = "\xef\xbb\xbf"
	utf16LEBOM   = "\xff\xfe"
	utf16BEBOM   = "\xfe\xff"
	reducedStart = `{"Version":` // a reduced file, after decompression
)

const (
	tarBlockSize   = 512
	tarMagicOffset = 257
)

// isTarHeader also requires a NUL byte, because JSON could have "ustar" at the same offset.
func isTarHeader(block []byte) bool {
	if len(block) != tarBlockSize {
		return false
	}
	return bytes.HasPrefix(block[tarMagicOffset:], []byte("ustar")) && bytes.IndexByte(block, 0) >= 0
}

// readStream recognizes a format by its first bytes. It removes one layer of compression or encoding
// at a time, and calls itself for the content. depth counts the layers around in.
func (r *Reducer) readStream(ctx context.Context, in *bufio.Reader, depth int) (err error) {
	const (
		maxDepth     = 4
		maxUTF16Size = 64 << 20
	)
	start, _ := in.Peek(tarBlockSize) //nolint:errcheck // reading reports it again
	has := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }
	text := bytes.TrimLeft(bytes.TrimPrefix(start, []byte(utf8BOM)), " \t\r\n")

	var inner io.Reader
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case depth > maxDepth, has(zipMagic):
		return errors.New("the archive contains another: unpack it first")
	case has(gzipMagic):
		inner, err = gzip.NewReader(in)
	case has(xzMagic):
		// The xz reader accepts input that is cut off after any block. Append stream padding, which is
		// valid only after a complete stream, so that a truncated file fails.
		padding := bytes.NewReader(make([]byte, 4))
		inner, err = xz.NewReader(io.MultiReader(in, padding))
	case has(utf16LEBOM), has(utf16BEBOM): // as PowerShell saves a download
		var b []byte
		b, err = bounded.Read(in, maxUTF16Size)
		if err == nil {
			b, err = savedtext.UTF8(b)
		}
		inner = bytes.NewReader(b)
	case isTarHeader(start):
		return r.readTar(ctx, in, depth)
	case has(reducedStart):
		return advisory.ReadReduced(in, r.appendRecord)
	case len(text) > 0 && (text[0] == '{' || text[0] == '['):
		_, _ = in.Discard(len(start) - len(text)) //nolint:errcheck // they are buffered
		isArray := text[0] == '['
		return r.readJSON(ctx, in, isArray)
	default: // unlike ErrNoAdvisories, this also fails in a folder
		return errors.New("expected OSV records or CISA's catalog as JSON, or a zip or tar archive of them")
	}

	if err != nil {
		return err
	}
	return r.readStream(ctx, bufio.NewReader(&stickyErrorReader{r: inner, atEOF: io.EOF}), depth+1)
}

// readJSON takes the valid records, and remembers the others for LeftOut.
func (r *Reducer) readJSON(ctx context.Context, in io.Reader, isArray bool) error {
	err := advisory.ReadJSON(in, isArray, func(release advisory.Release, record *advisory.Record) error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		return r.appendRecord(release, record)
	})

	if invalid, ok := errors.AsType[*advisory.InvalidRecordsError](err); ok {
		r.invalid.Include(r.reading, invalid)
		return nil
	}
	return err
}

// A stickyErrorReader keeps returning the first error of r. The xz reader returns an error only
// once, so the error would be lost if it occurred during readStream's Peek.
type stickyErrorReader struct {
	r     io.Reader
	atEOF error // what to return when r ends
	err   error
}

func (s *stickyErrorReader) Read(b []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.r.Read(b)
		if errors.Is(s.err, io.EOF) {
			s.err = s.atEOF
		}
	}
	return n, s.err
}

func (r *Reducer) readTar(ctx context.Context, in io.Reader, depth int) error {
	// Package tar accepts an archive without its end marker, so turn an early EOF into an error.
	archive := tar.NewReader(&stickyErrorReader{r: in, atEOF: io.ErrUnexpectedEOF})
	for {
		member, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, in) // verifies the checksum of the compression
			return err
		}
		if err != nil {
			return err
		}
		if member.Typeflag != tar.TypeReg || !isInput(member.Name) {
			continue
		}

		r.reading = member.Name
		err = r.readStream(ctx, bufio.NewReader(archive), depth+1)
		if err := wrapMemberError(member.Name, err); err != nil {
			return err
		}
	}
}

// appendRecord appends a record to the file of its release, which it creates on first use.
func (r *Reducer) appendRecord(release advisory.Release, record *advisory.Record) (err error) {
	r.seen++
	if r.seen%1000 == 0 {
		r.Progress(fmt.Sprintf("reading: %d records", r.seen))
	}
	if r.Keep != nil && !r.Keep(release) {
		r.Skipped[release] = true
		return nil
	}

	one := r.releases[release]
	if one == nil {
		if len(r.releases) == advisory.MaxReleases {
			return fleet.Errorf(fleet.TooLarge, "the advisories are for more than %d releases", advisory.MaxReleases)
		}
		one = &Reduced{Release: release, Path: filepath.Join(r.dir, string(release)), ids: map[string]bool{}}
		one.file, err = os.Create(one.Path)
		if err != nil {
			return err
		}
		r.releases[release] = one // so that Close finds the file, even if the next step fails
		one.out, err = advisory.NewWriter(one.file, release)
		if err != nil {
			return err
		}
	}

	// Newest shows whether the vendor still covers the release. It uses the date of publication,
	// because a vendor's tools can modify old records after coverage has ended.
	published := time.Unix(record.Published, 0).UTC()
	plausibleDate := record.Published > 0 && published.Before(r.Now.AddDate(0, 0, 1))
	if !record.Withdrawn && plausibleDate && published.After(one.Newest) {
		one.Newest = published
	}
	if !record.Withdrawn {
		one.inForce = true
	}
	one.ids[record.ID] = true
	return one.out.Add(record)
}
