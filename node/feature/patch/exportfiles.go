package patch

// Saving the files of an export.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/feature/filestore"
	"fleet/node/feature/pkgshare"
	"fleet/node/lib/rmtree"
)

// A download of this many files or bytes is saved before the next one starts.
const batchFiles, batchBytes = 25, 64 << 20

// fetch saves the wanted versions, and the optional ones that the indexes list. It also adds the
// room's packages that they still list, for hosts that the request does not describe.
func (x *Export) fetch(ctx context.Context, im imitation, product string, wanted, optional map[target]bool) error {
	held, all := map[filestore.File]bool{}, maps.Clone(optional)
	maps.Copy(all, wanted)
	for _, h := range x.Request.Have {
		for _, e := range h.Files {
			if t, err := parseTarget(strings.TrimPrefix(e.Name, PackagePrefix)); err == nil {
				held[e.File], all[t] = true, true
			}
		}
	}
	locations, err := im.locate(ctx, all)
	if err != nil {
		return err
	}
	absent, total, done := map[target]int64{}, int64(0), map[target]bool{}
	listed := map[filestore.File]target{}
	for _, l := range locations { // several repositories can have a version
		needed := wanted[l.target] || optional[l.target]
		if listed[l.file] = l.target; !needed && held[l.file] || needed && (x.entries[l.file] != nil || x.Has(l.file)) {
			x.record(filestore.Entry{Name: PackagePrefix + l.line(), File: l.file})
			done[l.target] = true
		} else if needed {
			absent[l.target] = l.file.Size
		}
	}
	maps.DeleteFunc(absent, func(t target, _ int64) bool { return done[t] })
	for _, size := range absent {
		total += size
	}
	versions := slices.SortedFunc(maps.Keys(absent), func(a, b target) int { return strings.Compare(a.line(), b.line()) })
	for first, received := 0, int64(0); first < len(versions); {
		x.Progress(fmt.Sprintf("%s: downloaded %d of %d packages, %d of %d MiB", product, first, len(versions), received>>20, total>>20))
		end, before := first, received
		for ; end < len(versions) && end-first < batchFiles && received-before < batchBytes; end++ {
			received += absent[versions[end]]
		}
		if err := x.download(ctx, im, versions[first:end], listed, done); err != nil {
			return err
		}
		first = end
	}
	for t := range wanted {
		if !done[t] {
			return fmt.Errorf("cannot get %s with the SHA-256 that its index lists", t.line())
		}
	}
	if n := len(slices.DeleteFunc(slices.Collect(maps.Keys(optional)), func(t target) bool { return done[t] })); n > 0 {
		x.note("%s: the repositories no longer have %d of the installed versions; an undo needs them from an earlier snapshot", product, n)
	}
	return nil
}

func (x *Export) download(ctx context.Context, im imitation, versions []target, listed map[filestore.File]target, done map[target]bool) error {
	dir := filepath.Join(x.dir, "download")
	if err := errors.Join(rmtree.All(dir), os.Mkdir(dir, 0o755)); err != nil {
		return err
	}
	failure := im.download(ctx, versions, dir)
	for _, path := range matchingFiles(dir + "/*") { // keep what is complete, also after an error
		file, err := pkgshare.Identify(path)
		if t, ok := listed[file]; err == nil && ok {
			if err := x.Save(file, path); err != nil {
				return err
			}
			x.record(filestore.Entry{Name: PackagePrefix + t.line(), File: file})
			done[t] = true
		}
	}
	if failure != nil {
		return fmt.Errorf("cannot download packages: %s", withoutUser(failure.Error()))
	}
	return nil
}

func (x *Export) record(e filestore.Entry) {
	if !slices.ContainsFunc(x.entries[e.File], func(other filestore.Entry) bool { return other.Name == e.Name }) {
		x.entries[e.File] = append(x.entries[e.File], e)
	}
}

// addIndex saves an index file under the name by which hosts ask for it.
func (x *Export) addIndex(name, path string, compress bool) error {
	plain, err := pkgshare.Identify(path)
	if err != nil {
		return err
	}
	if earlier, ok := x.indexes[name]; ok {
		if earlier != plain {
			return fmt.Errorf("the index %s changed during the download; try again", name)
		}
		return nil
	}
	x.indexes[name] = plain
	e := filestore.Entry{Name: IndexPrefix + pkgshare.Key(name), File: plain}
	for _, held := range x.Request.Have {
		if i := slices.IndexFunc(held.Files, func(h filestore.Entry) bool { return h.Plain != nil && *h.Plain == plain }); i >= 0 && x.Has(held.Files[i].File) {
			x.record(filestore.Entry{Name: e.Name, File: held.Files[i].File, Plain: &plain})
			return nil
		}
	}
	if compress {
		packed := filepath.Join(x.dir, "compressed")
		if err := filestore.Compress(path, packed); err != nil {
			return err
		}
		if e.File, err = pkgshare.Identify(packed); err != nil {
			return err
		}
		e.Plain, path = &plain, packed
	}
	if x.record(e); x.Has(e.File) {
		return nil
	}
	return x.Save(e.File, path)
}
