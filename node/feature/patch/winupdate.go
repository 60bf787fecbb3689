package patch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/system/com"
	"fleet/node/system/wua"
)

// catalogueFile, if it is in Order.Dir, replaces the host's update server.
const catalogueFile = "wsusscn2.cab"

var errScanOnly = errors.New("the offline catalogue has no update files")

// windowsUpdate is the Windows Update Agent as a manager. Each update is a package that
// is either installed or not; see updateTarget.
type windowsUpdate struct {
	com    com.Apartment
	source wua.Source
	agent  *wua.Agent // nil before the first search

	last     *wua.Result // result of the last successful search
	searched bool        // a search has run since the last change; one takes minutes
	failure  error       // error of the latest search

	downloads map[string]error // by update ID
	added     []*wua.Update    // installed by this process, according to the agent
}

func openWindowsUpdate(h *windowsHost, o *Order) (*windowsUpdate, error) {
	switch {
	case len(o.Like) > 0:
		return nil, fleet.Errorf(fleet.Invalid, "--like is not supported on Windows; name the updates with --only, or use ApproveUntilDate")
	case o.Snapshot != nil:
		return nil, errors.New("snapshots are not supported on Windows")
	case len(o.Via) > 0:
		return nil, fleet.Errorf(fleet.Invalid, "--via is not supported on Windows; use a WSUS server or an offline catalogue")
	}

	m := &windowsUpdate{source: wua.Source{WSUS: h.wsus}, downloads: map[string]error{}}
	path, err := filepath.Abs(filepath.Join(o.Dir, catalogueFile))
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		m.source.Catalogue = path
	}

	m.com, err = h.connect()
	return m, err
}

func (m *windowsUpdate) offline() bool { return m.source.Catalogue != "" }

func (m *windowsUpdate) sourceName() string {
	switch {
	case m.offline():
		return catalogueFile
	case m.source.WSUS:
		return "WSUS"
	}
	return "Windows Update"
}

// updateTarget names an update by its KB. Updates have no version, so the title takes its
// place, with the start of the ID because a reissue keeps both KB and title.
func updateTarget(u *wua.Update) target {
	name := u.ID
	if len(u.KBs) > 0 {
		name = "KB" + u.KBs[0]
	}
	title := oneSpace(strings.Replace(u.Title, "("+name+")", "", 1))
	return target{name: name, version: fmt.Sprintf("%s [%.8s]", title, u.ID)}
}

func present(u *wua.Update) bool { return u.Installed || u.PendingReboot }

// refresh has nothing to do: every search contacts the source. That includes the search
// after an installation, which can make further updates applicable.
func (m *windowsUpdate) refresh(context.Context) error { return nil }

// search updates m.last, unless nothing was installed since the last search.
func (m *windowsUpdate) search() error {
	if m.searched {
		return m.failure
	}

	m.searched = true
	m.failure = nil
	if err := m.searchAgain(); err != nil {
		m.failure = fmt.Errorf("cannot search %s: %w", m.sourceName(), err)
	}
	return m.failure
}

func (m *windowsUpdate) searchAgain() error {
	if m.agent == nil {
		agent, err := wua.New(m.com, m.source)
		if err != nil {
			return err
		}
		m.agent = agent
	}

	result, err := m.agent.Search()
	if err != nil {
		return err
	}
	m.last = result

	// A source may stop listing an update once it is installed, or list it as missing until the reboot.
	for _, added := range m.added {
		if u := m.find(updateTarget(added)); u == nil {
			result.Updates = append(result.Updates, added)
		} else if added.PendingReboot {
			u.PendingReboot = true
		}
	}
	return nil
}

func (m *windowsUpdate) find(t target) *wua.Update {
	if i := slices.IndexFunc(m.last.Updates, func(u *wua.Update) bool { return updateTarget(u) == t }); i >= 0 {
		return m.last.Updates[i]
	}
	return nil
}

// installed falls back on the agent's results if the search after an installation fails,
// so that the changes are still recorded. The host is unknown then.
func (m *windowsUpdate) installed(context.Context) (all []pkg, err error) {
	err = m.search()
	if m.last == nil {
		return nil, err
	}
	for _, u := range m.last.Updates {
		if present(u) {
			all = append(all, pkg{target: updateTarget(u)})
		}
	}
	return all, nil
}

func (m *windowsUpdate) inspect(ctx context.Context) (*found, error) {
	if err := m.search(); err != nil {
		return nil, err
	}
	packages, err := m.installed(ctx)
	return &found{packages: packages}, err
}

// each calls f for the updates of a request, until one fails.
func (m *windowsUpdate) each(req request, f func(*wua.Update) error) error {
	if m.offline() {
		return errScanOnly
	}
	for _, t := range req.install {
		u := m.find(t)
		if u == nil {
			return fmt.Errorf("%s no longer offers it", m.sourceName())
		}
		if err := f(u); err != nil {
			return err
		}
	}
	return nil
}

func (m *windowsUpdate) resolve(_ context.Context, req request) (steps []Step, err error) {
	err = m.each(req, func(u *wua.Update) error {
		t := updateTarget(u)
		steps = append(steps, Step{Action: Add, Name: t.id(), To: t.version})
		return nil
	})
	return steps, err
}

func (m *windowsUpdate) fetch(_ context.Context, req request) error {
	return m.each(req, func(u *wua.Update) error {
		// After a failure, the worker calls fetch again with subsets of the request.
		if _, tried := m.downloads[u.ID]; !tried {
			m.downloads[u.ID] = m.agent.Download(u)
		}
		return m.downloads[u.ID]
	})
}

func (m *windowsUpdate) install(_ context.Context, req request) error {
	return m.each(req, func(u *wua.Update) error {
		m.searched = false
		reboot, err := m.agent.Install(u)
		if err != nil {
			return err
		}

		u.Installed = true
		u.PendingReboot = reboot
		m.added = append(m.added, u)
		return nil
	})
}

// Windows tracks files in use, and completes or rolls back interrupted updates, by itself.
func (m *windowsUpdate) files(context.Context, []target) ([]string, error)        { return nil, nil }
func (m *windowsUpdate) repairDatabase(context.Context, func([]Step) error) error { return nil }
