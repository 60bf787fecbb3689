package patch

// A package manager that fills a disk stops in the middle of its transaction, so an installation first
// estimates what it needs on each file system:
//
//   - the downloads, in the package manager's cache;
//   - the growth of each package, divided like the files of its installed version, or else in /usr;
//   - the largest version that is replaced, because its files stay until the new ones are unpacked.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/spec/patchspec"
	"fleet/node/system/disk"
	"fleet/node/system/pkgmanager"
)

// planSpace sets plan.Size. If it cannot, the installation goes ahead with a note.
func (w *worker) planSpace(ctx context.Context, plan *patchspec.Plan) {
	var err error
	plan.Size, err = w.measure(ctx, plan.Steps)
	if err != nil {
		w.note("cannot check the disk space: %v", err)
	}
}

// measure returns the disk space that steps need, or nil if they install nothing or the manager cannot tell.
func (w *worker) measure(ctx context.Context, steps []patchspec.Step) (*patchspec.PlanSize, error) {
	var wanted []patchspec.Target
	for _, s := range steps {
		if s.To != "" {
			wanted = append(wanted, s.Target())
		}
	}
	if len(wanted) == 0 {
		return nil, nil
	}

	manager := w.manager
	if via, ok := manager.(*viaPeers); ok {
		manager = via.Manager
	}
	sizes, err := pkgmanager.Measure(ctx, manager, wanted)
	if err != nil || sizes == nil {
		return nil, err
	}

	total := new(patchspec.PlanSize)
	needs := spaceNeeds{}
	for _, s := range steps {
		if s.Action != patchspec.Downgrade || pkgmanager.CachedFile(w.tools, s.Target()) == "" {
			total.Download += sizes.Download[s.Target()]
		}
		growth, err := w.addPackageNeeds(ctx, needs, s, sizes)
		if err != nil {
			return nil, err
		}
		total.Growth += growth
	}
	needs.at(sizes.Cache).download = total.Download

	total.Disks, err = needs.compareWithFree()
	return total, err
}

// addPackageNeeds adds what one step needs for the package's files, and returns by how much they grow.
func (w *worker) addPackageNeeds(ctx context.Context, needs spaceNeeds, s patchspec.Step, sizes *pkgmanager.Sizes) (growth int64, _ error) {
	old := s.Target()
	old.Version = s.From
	oldSize := sizes.Installed[old]
	if s.Action == patchspec.Remove {
		return -oldSize, nil // the space may be freed only at the end
	}
	newSize, known := sizes.Installed[s.Target()]
	if !known {
		newSize = oldSize
	}

	var files []string
	if s.From != "" {
		var err error
		files, err = w.manager.Files(ctx, []patchspec.Target{old})
		if err != nil {
			return 0, err
		}
	}

	growth = newSize - oldSize
	for need, share := range w.divideByFileSystem(needs, files) {
		need.growth += int64(share * float64(max(growth, 0)))
		need.overlap = max(need.overlap, int64(share*float64(min(oldSize, newSize))))
	}
	return growth, nil
}

// divideByFileSystem returns the share of a package's bytes that each file system has, from 0 to 1.
func (w *worker) divideByFileSystem(needs spaceNeeds, files []string) map[*spaceNeed]float64 {
	shares := map[*spaceNeed]float64{}
	var total float64
	for _, name := range files {
		path := w.tools.Path(name)
		info, err := os.Lstat(path)
		if err != nil || !info.Mode().IsRegular() {
			continue
		}
		shares[needs.at(filepath.Dir(path))] += float64(info.Size())
		total += float64(info.Size())
	}
	if total == 0 {
		return map[*spaceNeed]float64{needs.at(w.tools.Path("/usr")): 1}
	}

	for need := range shares {
		shares[need] /= total
	}
	return shares
}

// spaceNeed is what a transaction needs on one file system, in bytes.
type spaceNeed struct {
	dir                       string // any directory on it
	download, growth, overlap int64
}

// spaceNeeds has a spaceNeed for each disk.Device.
type spaceNeeds map[uint64]*spaceNeed

// at returns the entry for the file system on which dir is, or would be created.
func (needs spaceNeeds) at(dir string) *spaceNeed {
	info, err := os.Stat(dir)
	if err != nil {
		if parent := filepath.Dir(dir); parent != dir {
			return needs.at(parent)
		}
		return new(spaceNeed)
	}

	device := disk.Device(info)
	if needs[device] == nil {
		needs[device] = &spaceNeed{dir: mountPoint(dir, device)}
	}
	return needs[device]
}

// mountPoint returns the topmost directory above dir that is on the same device.
func mountPoint(dir string, device uint64) string {
	parent := filepath.Dir(dir)
	info, err := os.Stat(parent)
	if err != nil || parent == dir || disk.Device(info) != device {
		return dir
	}
	return mountPoint(parent, device)
}

// compareWithFree lists the file systems that need space, with what they have.
func (needs spaceNeeds) compareWithFree() (disks []patchspec.DiskNeed, _ error) {
	for _, device := range slices.Sorted(maps.Keys(needs)) {
		need := needs[device]
		space, err := disk.Free(need.dir)
		if err != nil {
			return nil, err
		}

		needed := need.download + need.growth + need.overlap
		if needed > 0 && space.Total > 0 { // some file systems, such as ramfs, have no size
			disks = append(disks, patchspec.DiskNeed{Path: need.dir, Needed: needed, Free: space.Free})
		}
	}
	return disks, nil
}

// checkPlanFits returns an error for the file systems that have no room for a plan.
func checkPlanFits(plan *patchspec.Plan) (err error) {
	if plan.Size == nil {
		return nil
	}
	for _, d := range plan.Size.Disks {
		if d.Needed > d.Free {
			const mebibyte = 1 << 20
			err = errors.Join(err, fmt.Errorf("not enough disk space in %s: %d MiB are free, about %d are needed; free some, or install fewer packages with --only",
				d.Path, d.Free/mebibyte, (d.Needed+mebibyte-1)/mebibyte))
		}
	}
	return err
}
