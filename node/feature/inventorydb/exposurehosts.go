package inventorydb

// This file reads the facts about each host that are needed to match it against security advisories
// (exposure.go). A host whose facts are insufficient gets a doubt: a reason to report it as unknown
// instead of unaffected.

import (
	"cmp"
	"slices"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// containers run their host's kernel. The names are those of systemd-detect-virt.
var containers = []string{
	"docker", "podman", "lxc", "lxc-libvirt", "systemd-nspawn", "openvz",
	"rkt", "wsl", "proot", "pouch", "oci", "container-other",
}

// exposedHost has the facts about one host that matching needs.
type exposedHost struct {
	key  int64 // in the table "all hosts"
	id   fleet.NodeID
	name string

	platform, version string
	container         bool
	uname, build      string      // the release and the build of the running kernel
	repositories      [][2]string // the name and the file of each
	images            []int       // indexes of exposure.images
	class             *hostClass  // nil if there is no data for the host
	doubt             string      // why the findings may be incomplete; empty if they are complete
	used              matchCost   // the part of the host's quota that matching has consumed
}

// addDoubt marks the host as unknown. Only the first reason is kept.
func (h *exposedHost) addDoubt(reason string) { h.doubt = cmp.Or(h.doubt, reason) }

// allRows is an SQL condition that is always true.
const allRows = "1"

// eachRow calls take for each row of an inventory table that meets the SQL condition where, with
// the host that reported it. The requested columns start at index 1.
func (x *exposure) eachRow(table, columns, where string, take func(*exposedHost, *sqlite3.Stmt)) error {
	// row_TABLE stores each distinct row once, and has_TABLE links it to its hosts.
	sql := `
		SELECT n.host, ` + columns + `
		FROM "all hosts" n
		CROSS JOIN main.has_` + table + ` h ON h."host id" = n.host
		JOIN main.row_` + table + ` USING ("row id")
		WHERE ` + x.dayCondition() + ` AND ` + where

	return x.db.run(sql, func(s *sqlite3.Stmt) error {
		hostKey := s.ColumnInt64(0)
		take(x.hosts[x.index[hostKey]], s)
		return nil
	})
}

// readHosts fills in x.hosts.
func (x *exposure) readHosts() error {
	if err := x.listHosts(); err != nil {
		return err
	}
	if err := x.readPlatforms(); err != nil {
		return err
	}
	if err := x.findContainers(); err != nil {
		return err
	}
	if err := x.readRunningKernels(); err != nil {
		return err
	}
	return x.readRepositories()
}

// listHosts adds an entry to x.hosts for each host that has reported its inventory.
func (x *exposure) listHosts() error {
	// A host that has never reported has a negative key.
	const sql = `SELECT host, node_id, node FROM "all hosts" WHERE host > 0 ORDER BY host`
	return x.db.run(sql, func(s *sqlite3.Stmt) error {
		h := &exposedHost{key: s.ColumnInt64(0), id: fleet.NodeID(s.ColumnText(1)), name: s.ColumnText(2)}
		x.index[h.key] = len(x.hosts)
		x.hosts = append(x.hosts, h)
		return nil
	})
}

func (x *exposure) readPlatforms() error {
	const columns = "coalesce(PlatformId, PlatformName), PlatformVersion"
	return x.eachRow("instance", columns, allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.platform, h.version = s.ColumnText(1), s.ColumnText(2)
	})
}

func (x *exposure) findContainers() error {
	const columns = "Virtualization"
	return x.eachRow("system", columns, allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.container = slices.Contains(containers, s.ColumnText(1))
	})
}

func (x *exposure) readRunningKernels() error {
	const columns = "Release, Build"
	const onlyRunning = "Running" // a boolean column
	return x.eachRow("kernel", columns, onlyRunning, func(h *exposedHost, s *sqlite3.Stmt) {
		h.uname, h.build = s.ColumnText(1), s.ColumnText(2)
	})
}

func (x *exposure) readRepositories() error {
	const columns = "Name, File"
	return x.eachRow("repository", columns, allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		name, file := s.ColumnText(1), s.ColumnText(2)
		h.repositories = append(h.repositories, [2]string{name, file})
	})
}

func (x *exposure) markUnknown(hosts hostSet, why string) {
	for i := range hosts.all() {
		x.hosts[i].addDoubt(why)
	}
}

// requirePackages marks a host as unknown if it lists no package in its release's format.
func (x *exposure) requirePackages() error {
	sql := `
		SELECT 1
		FROM main.has_application h
		CROSS JOIN main.row_application USING ("row id")
		WHERE "host id" = ? AND Manager = ? AND ` + x.dayCondition() + `
		LIMIT 1`

	for _, h := range x.hosts {
		if h.class == nil {
			continue
		}

		manager := h.class.data.Release.Manager()
		found := false
		err := x.db.run(sql, func(*sqlite3.Stmt) error {
			found = true
			return nil
		}, h.key, manager)
		if err != nil {
			return err
		}
		if !found {
			h.addDoubt("the host's " + manager + " database is empty")
		}
	}
	return nil
}
