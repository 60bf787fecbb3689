package pkgexport

// An export downloads packages for a fleet that cannot reach their repositories. It runs this
// machine's package manager as an "imitation" of that fleet's hosts, and produces a snapshot.
//
// This file adds packages and indexes to the snapshot. Files are identified by digest. Each is
// recorded in the snapshot's list of entries, but its content is saved only if x.Has reports that
// it is not available yet.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/rmtree"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// A download of this many files or bytes is saved before the next one starts.
const (
	batchFiles = 25
	batchBytes = 64 << 20
)

// downloads tracks the packages of one system during an export.
type downloads struct {
	listed map[int64][]pkgmanager.Location // the files that the indexes list, by size
	absent map[patchspec.Target]int64      // the sizes of the versions to download
	done   map[patchspec.Target]bool       // the versions that are in the snapshot
	failed map[patchspec.Target]error      // the error of the last download that included a version
}

// packagesOfReceiver returns the packages that the receiving fleet has, as versions and as files.
func (x *Export) packagesOfReceiver() (versions map[patchspec.Target]bool, files map[fileset.File]bool) {
	versions = map[patchspec.Target]bool{}
	files = map[fileset.File]bool{}
	for _, held := range x.Request.Have {
		for _, e := range held.Files {
			t, err := patchspec.ParseTarget(strings.TrimPrefix(e.Name, exportspec.PackagePrefix))
			if err != nil {
				continue // not a package
			}
			versions[t] = true
			files[e.File] = true
		}
	}
	return versions, files
}

// planDownloads records the versions whose files are already available, and returns what is left
// to download. It also records the packages that the receiving fleet has and the indexes still
// list, for hosts that the request does not describe.
func (x *Export) planDownloads(ctx context.Context, im imitation, wanted, optional map[patchspec.Target]bool) (*downloads, error) {
	heldVersions, heldFiles := x.packagesOfReceiver()
	all := maps.Clone(optional)
	maps.Copy(all, wanted)
	maps.Copy(all, heldVersions)

	// If only some repositories are unusable, continue with the locations from the others.
	locations, err := im.Locate(ctx, all)
	if leftOut, ok := errors.AsType[*pkgmanager.LeftOutError](err); ok {
		x.noteIncomplete("%v", leftOut)
	} else if err != nil {
		return nil, err
	}
	x.fillKnownDigests(locations)

	d := &downloads{
		listed: map[int64][]pkgmanager.Location{},
		absent: map[patchspec.Target]int64{},
		done:   map[patchspec.Target]bool{},
		failed: map[patchspec.Target]error{},
	}
	for _, l := range locations {
		d.listed[l.File.Size] = append(d.listed[l.File.Size], l)
		needed := wanted[l.Target] || optional[l.Target]
		switch {
		case needed && !x.isAvailable(l.File):
			d.absent[l.Target] = l.File.Size
		case needed, heldFiles[l.File]: // no download is necessary
			if err := x.recordPackage(l); err != nil {
				return nil, err
			}
			d.done[l.Target] = true
		}
	}

	// Several repositories can have a version, and one of their files is enough.
	maps.DeleteFunc(d.absent, func(t patchspec.Target, _ int64) bool { return d.done[t] })
	return d, nil
}

// isAvailable reports whether a file need not be downloaded.
func (x *Export) isAvailable(file fileset.File) bool {
	if file.SHA256 == "" { // only the download will reveal it
		return false
	}
	return x.entries[file] != nil || x.Has(file)
}

// fetch saves the wanted versions, and the optional ones that the indexes list. The optional
// versions are the installed ones, which only an undo needs.
func (x *Export) fetch(ctx context.Context, c *choice) error {
	d, err := x.planDownloads(ctx, c.imitation, c.wanted, c.optional)
	if err != nil {
		return err
	}
	if err := x.downloadAll(ctx, c.imitation, c.product, d); err != nil {
		return err
	}

	for _, t := range slices.SortedFunc(maps.Keys(c.wanted), compareTargets) {
		if d.done[t] {
			continue
		}
		cause := cmp.Or(d.failed[t], errors.New("cannot get it with the checksum that its index lists"))
		if !c.needed[t] {
			x.note("%s: left out %s, which no host needs while the baselines reject that update: %v", c.product, t.Line(), cause)
			continue
		}
		x.noteIncomplete("%s: left out %s: %v", c.product, t.Line(), cause)
		x.addGap("%s: %s could not be downloaded", c.product, t.Line())
		x.badPackages = append(x.badPackages, t)
	}

	x.noteIrreversible(c.product, c.optional, d.done)
	return nil
}

func compareTargets(a, b patchspec.Target) int { return strings.Compare(a.Line(), b.Line()) }

// downloadAll downloads the absent versions in batches.
func (x *Export) downloadAll(ctx context.Context, im imitation, product string, d *downloads) error {
	var total, received int64
	for _, size := range d.absent {
		total += size
	}

	versions := slices.SortedFunc(maps.Keys(d.absent), compareTargets)
	for count := 0; count < len(versions); {
		x.Progress(fmt.Sprintf("%s: downloaded %d of %d packages, %d of %d MiB",
			product, count, len(versions), received>>20, total>>20))

		batch, size := d.nextBatch(versions[count:])
		if err := x.downloadBatch(ctx, im, batch, d); err != nil {
			return err
		}
		count += len(batch)
		received += size
	}
	return nil
}

// nextBatch returns the first of versions, until they reach batchFiles or batchBytes.
func (d *downloads) nextBatch(versions []patchspec.Target) (batch []patchspec.Target, size int64) {
	for _, t := range versions {
		batch = append(batch, t)
		size += d.absent[t]
		if len(batch) >= batchFiles || size >= batchBytes {
			break
		}
	}
	return batch, size
}

// downloadBatch downloads some versions together, and then tries each missing one alone, because dnf
// abandons a batch at its first failure.
func (x *Export) downloadBatch(ctx context.Context, im imitation, batch []patchspec.Target, d *downloads) error {
	if err := x.download(ctx, im, batch, d); err != nil {
		return err
	}

	for _, t := range batch {
		if d.done[t] {
			continue
		}
		if err := x.download(ctx, im, []patchspec.Target{t}, d); err != nil {
			return err
		}
	}
	return nil
}

func (x *Export) emptyDownloadDir() (string, error) {
	dir := filepath.Join(x.dir, "download")
	if err := rmtree.All(dir); err != nil {
		return "", err
	}
	return dir, os.Mkdir(dir, 0o755)
}

// download runs the package manager once, and records the outcome in d. It identifies the files by their
// digests, and ignores any that no index lists. It returns an error only if the export cannot continue.
func (x *Export) download(ctx context.Context, im imitation, versions []patchspec.Target, d *downloads) error {
	dir, err := x.emptyDownloadDir()
	if err != nil {
		return err
	}

	downloadErr := im.Download(ctx, versions, dir)
	if errors.Is(downloadErr, pkgmanager.ErrNoDownloadCommand) {
		return downloadErr
	}
	for _, t := range versions {
		d.failed[t] = downloadErr
	}

	// Save the complete files even if the download failed.
	for _, path := range pkgtool.MatchingFiles(dir + "/*") {
		file, err := digestfile.Identify(path)
		if err != nil {
			continue // fetch reports the wanted versions that are missing
		}
		l, err := d.identify(file, path)
		if err != nil {
			return err
		}
		if l == nil {
			continue
		}

		if err := x.Save(file, path); err != nil {
			return err
		}
		if err := x.recordPackage(*l); err != nil {
			return err
		}
		d.done[l.Target] = true
	}
	return context.Cause(ctx)
}

// record lists a file in the snapshot, once for each of its names.
func (x *Export) record(e fileset.Entry) {
	if !slices.ContainsFunc(x.entries[e.File], func(other fileset.Entry) bool { return other.Name == e.Name }) {
		x.entries[e.File] = append(x.entries[e.File], e)
	}
}

// addIndex saves an index file under the name by which hosts ask for it.
func (x *Export) addIndex(name, path string, compress bool) error {
	plain, err := digestfile.Identify(path)
	if err != nil {
		return err
	}

	// Several systems can share an index, but must all have seen the same content.
	if earlier, ok := x.indexes[name]; ok {
		if earlier != plain {
			return fmt.Errorf("the index %s changed during the download; try again", path)
		}
		return nil
	}
	x.indexes[name] = plain

	e := fileset.Entry{Name: exportspec.IndexPrefix + fileset.IndexKey(name), File: plain}

	// Reuse a compressed copy that the receiving fleet already has. In the entry of such a copy, File
	// identifies the compressed bytes, and Plain the original ones.
	for _, held := range x.Request.Have {
		i := slices.IndexFunc(held.Files, func(h fileset.Entry) bool { return h.Plain != nil && *h.Plain == plain })
		if i >= 0 && x.Has(held.Files[i].File) {
			x.record(fileset.Entry{Name: e.Name, File: held.Files[i].File, Plain: &plain})
			return nil
		}
	}

	if compress {
		packed := filepath.Join(x.dir, "compressed")
		if err := fileset.Compress(path, packed); err != nil {
			return err
		}
		e.File, err = digestfile.Identify(packed)
		if err != nil {
			return err
		}
		e.Plain = &plain
		path = packed
	}

	x.record(e)
	if x.Has(e.File) {
		return nil
	}
	return x.Save(e.File, path)
}
