package cves

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"cmp"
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
	"fleet/node/spec/advisory"
	"fleet/node/system/outbound"
)

// Reduced is the file of one release.
type Reduced struct {
	Release advisory.Release `json:"Release"`
	Records int              `json:"Records"`
	Newest  time.Time        `json:"Newest"`
	Path    string           `json:"-"`

	ids  map[string]bool
	file *os.File
	out  *advisory.Writer
}

// Reducer streams advisories from any number of sources into one temporary file for each release.
type Reducer struct {
	Keep     func(advisory.Release) bool // nil keeps all
	Now      time.Time
	Progress func(text string)

	Skipped map[advisory.Release]bool // the releases that Keep has rejected

	dir      string
	releases map[advisory.Release]*Reduced
	seen     int // records of supported releases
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

// Read reads files, folders and https URLs, and returns the complete files.
func (r *Reducer) Read(ctx context.Context, sources []string) (all []*Reduced, err error) {
	r.releases, r.Skipped = map[advisory.Release]*Reduced{}, map[advisory.Release]bool{}
	if r.dir, err = os.MkdirTemp("", "fleet-advisories-"); err != nil {
		return nil, err
	}
	for _, source := range sources {
		name, before := source, r.seen
		if strings.Contains(source, "://") {
			name, err = r.download(ctx, source)
		} else {
			err = r.readPath(ctx, source)
		}
		if err == nil && r.seen == before {
			err = errors.New("it has no advisories for Debian, Ubuntu, AlmaLinux, Rocky Linux, Red Hat or SUSE, and is not CISA's catalog")
		}
		if _, named := errors.AsType[*fs.PathError](err); named || ctx.Err() != nil {
			return nil, cmp.Or(context.Cause(ctx), err)
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	for _, release := range slices.Sorted(maps.Keys(r.releases)) {
		one := r.releases[release]
		if err := errors.Join(one.out.Close(), one.file.Close()); err != nil {
			return nil, err
		}
		if info, err := os.Stat(one.Path); err != nil || info.Size() > advisory.MaxFile {
			return nil, cmp.Or(err, error(fleet.Errorf(fleet.TooLarge, "the advisories for %s exceed %d MiB after compression", release, advisory.MaxFile>>20)))
		} else if one.Newest.IsZero() {
			return nil, fleet.Errorf(fleet.Conflict, "all advisories for %s are withdrawn, undated or dated in the future", release).WithHint("check this machine's clock")
		}
		one.Records, all = len(one.ids), append(all, one)
	}
	return all, nil
}

// download returns the URL without the parts that can be secret.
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
	if err := errors.Join(outbound.Fetch(ctx, outbound.Request{URL: address}, f), f.Close()); err != nil {
		return name, err
	}
	return name, r.readFile(ctx, f.Name())
}

// isInput reports whether a file in a folder or archive is read.
func isInput(name string) bool {
	name = strings.ToLower(filepath.ToSlash(name))
	return !strings.HasPrefix(path.Base(name), ".") && slices.Contains([]string{".json", ".jsonl", ".zip", ".tar", ".gz", ".tgz", ".xz", advisory.FileSuffix}, path.Ext(name))
}

func (r *Reducer) readPath(ctx context.Context, root string) error {
	if info, err := os.Stat(root); err != nil {
		return err
	} else if !info.IsDir() {
		return r.readFile(ctx, root)
	}
	return filepath.WalkDir(root+string(filepath.Separator), func(name string, d fs.DirEntry, err error) error {
		relative, _ := filepath.Rel(root, name) //nolint:errcheck // it is below root
		switch {
		case err == nil && d.IsDir() && relative != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "lost+found"):
			return fs.SkipDir
		case err != nil, d.IsDir(), !isInput(name):
			return err
		}
		return inside(relative, r.readFile(ctx, name))
	})
}

// inside names the member of a folder or archive that has failed. Other JSON files there are skipped.
func inside(name string, err error) error {
	if err == nil || errors.Is(err, advisory.ErrNoAdvisories) {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (r *Reducer) readFile(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	in := bufio.NewReader(f)
	if start, _ := in.Peek(2); string(start) != "PK" { //nolint:errcheck // a short file is not an archive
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
		content, err := member.Open()
		if err == nil {
			in.Reset(content)
			err = errors.Join(r.readStream(ctx, in, 1), content.Close())
		}
		if err := inside(member.Name, err); err != nil {
			return err
		}
	}
	return nil
}

// reducedStart begins a reduced file, after decompression.
const reducedStart = `{"Version":`

// readStream recognizes a format by its first bytes.
func (r *Reducer) readStream(ctx context.Context, in *bufio.Reader, depth int) (err error) {
	const maxDepth, tarMagic = 4, 257
	start, _ := in.Peek(512) //nolint:errcheck // reading reports it again
	has := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }
	var inner io.Reader
	switch text := bytes.TrimLeft(bytes.TrimPrefix(start, []byte("\xef\xbb\xbf")), " \t\r\n"); {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case depth > maxDepth, has("PK"):
		return errors.New("the archive contains another: unpack it first")
	case has("\x1f\x8b"):
		inner, err = gzip.NewReader(in)
	case has("\xfd7zXZ"):
		// The reader accepts input that ends after any block. Padding is valid only after the last.
		inner, err = xz.NewReader(io.MultiReader(in, bytes.NewReader(make([]byte, 4))))
	case has("\xff\xfe"), has("\xfe\xff"): // as PowerShell saves a download
		var b []byte
		if b, err = bounded.Read(in, 64<<20); err == nil {
			b, err = savedtext.UTF8(b)
		}
		inner = bytes.NewReader(b)
	case len(start) == 512 && bytes.HasPrefix(start[tarMagic:], []byte("ustar")) && bytes.IndexByte(start, 0) >= 0:
		return r.readTar(ctx, in, depth)
	case has(reducedStart):
		return advisory.ReadReduced(in, r.take)
	case len(text) > 0 && (text[0] == '{' || text[0] == '['):
		_, _ = in.Discard(len(start) - len(text)) //nolint:errcheck // they are buffered
		return advisory.ReadJSON(in, text[0] == '[', func(release advisory.Release, record *advisory.Record) error {
			return cmp.Or(context.Cause(ctx), r.take(release, record))
		})
	default: // unlike ErrNoAdvisories, this also fails in a folder
		return errors.New("expected OSV records or CISA's catalog as JSON, or a zip or tar archive of them")
	}
	if err != nil {
		return err
	}
	return r.readStream(ctx, bufio.NewReader(&sticky{r: inner, end: io.EOF}), depth+1)
}

// sticky repeats the first error of r, with end in place of io.EOF. The xz reader returns an
// error only once, and looking ahead discards it.
type sticky struct {
	r        io.Reader
	end, err error
}

func (s *sticky) Read(b []byte) (n int, _ error) {
	if s.err == nil {
		if n, s.err = s.r.Read(b); errors.Is(s.err, io.EOF) {
			s.err = s.end
		}
	}
	return n, s.err
}

func (r *Reducer) readTar(ctx context.Context, in io.Reader, depth int) error {
	// Package tar accepts an archive without its end marker.
	for archive := tar.NewReader(&sticky{r: in, end: io.ErrUnexpectedEOF}); ; {
		member, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, in) // verifies the checksum of the compression
			return err
		} else if err == nil && member.Typeflag == tar.TypeReg && isInput(member.Name) {
			err = inside(member.Name, r.readStream(ctx, bufio.NewReader(archive), depth+1))
		}
		if err != nil {
			return err
		}
	}
}

func (r *Reducer) take(release advisory.Release, record *advisory.Record) (err error) {
	if r.seen++; r.seen%1000 == 0 {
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
		if one.file, err = os.Create(one.Path); err != nil {
			return err
		}
		r.releases[release] = one
		if one.out, err = advisory.NewWriter(one.file, release); err != nil {
			return err
		}
	}
	// A vendor's tools can modify old records, so only new ones show that a release is still covered.
	if at := time.Unix(record.Published, 0).UTC(); !record.Withdrawn && record.Published > 0 && at.After(one.Newest) && at.Before(r.Now.AddDate(0, 0, 1)) {
		one.Newest = at
	}
	one.ids[record.ID] = true
	return one.out.Add(record)
}
