package inventory

import (
	"slices"
	"strings"
)

// mount is a line of /proc/self/mountinfo.
type mount struct {
	device, root, path, options, kind, source string
}

// parseMount reads "36 35 98:0 /root /path options ... - kind source options".
func parseMount(line string) (mount, bool) {
	left, right, ok := strings.Cut(line, " - ")
	f, r := strings.Fields(left), strings.Fields(right)
	if !ok || len(f) < 6 || len(r) < 2 {
		return mount{}, false
	}
	plain := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	return mount{device: f[2], root: f[3], path: plain.Replace(f[4]), options: f[5], kind: r[0], source: plain.Replace(r[1])}, true
}

// remote are file systems whose server may be away: who asks for their size may
// wait for ever.
func (m mount) remote() bool {
	return slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "afs", "glusterfs"}, m.kind) || strings.HasPrefix(m.kind, "fuse")
}

// mounts lists the file systems that keep data, each once, as df does: a folder
// of one that is mounted elsewhere too is the same data.
func (h host) mounts() ([]Mount, error) {
	lines, err := h.lines("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	passing := h.passing()
	var kept []mount
	for _, line := range lines {
		m, ok := parseMount(line)
		if !ok || passing[m.kind] && !m.remote() {
			continue
		}
		same := func(o mount) bool {
			return o.device == m.device && (m.kind != "btrfs" || o.root == m.root) // whose subvolumes share a device
		}
		at := slices.IndexFunc(kept, same)
		over := slices.IndexFunc(kept, func(o mount) bool { return o.path == m.path })
		switch {
		case over >= 0: // the later one hides it
			kept[over] = m
		case at < 0:
			kept = append(kept, m)
		case len(m.path) < len(kept[at].path):
			kept[at] = m
		}
	}
	var list []Mount
	for _, m := range kept {
		row := Mount{Path: m.path, Device: m.source, FileSystem: m.kind, Options: m.options}
		if !m.remote() {
			h.measure(&row)
		}
		list = append(list, row)
	}
	return list, nil
}

// passing are the kinds of file systems that have no device: what is in them is
// made by the kernel or gone with the next start. The kernel lists them; some
// keep data all the same.
func (h host) passing() map[string]bool {
	kinds := map[string]bool{"squashfs": true} // packages of snap
	if lines, err := h.lines("/proc/filesystems"); err == nil {
		for _, line := range lines {
			if kind, ok := strings.CutPrefix(line, "nodev"); ok {
				kinds[strings.TrimSpace(kind)] = true
			}
		}
	}
	for _, kind := range []string{"zfs", "btrfs", "ubifs", "virtiofs"} {
		delete(kinds, kind)
	}
	return kinds
}

// percent is how much of a whole is used, rounded up as df does.
func percent(used, free uint64) Number {
	if used+free == 0 {
		return ""
	}
	return N((used*100 + used + free - 1) / (used + free))
}
