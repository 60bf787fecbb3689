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

	"fleet/node/system/com"
	"fleet/node/system/wua"
)

// CatalogueFile, if it is in Order.Dir, replaces the host's update server.
const CatalogueFile = "wsusscn2.cab"

var ErrScanOnly = errors.New("the offline catalogue has no update files")

// WindowsUpdate is the Windows Update Agent as a manager. Each update is a package that
// is either installed or not; see updateTarget.
type WindowsUpdate struct {
	com    com.Apartment
	Source WindowsSource
	agent  *wua.Agent // nil before the first search

	Last     *wua.Result // result of the last successful search
	searched bool        // a search has run since the last change; one takes minutes
	failure  error       // error of the latest search

	downloads map[string]error // by update ID
	added     []*wua.Update    // installed by this process, according to the agent
}

func OpenWindowsUpdate(h *WindowsHost, dir string) (*WindowsUpdate, error) {
	m := &WindowsUpdate{Source: WindowsSource{WSUS: h.WSUS}, downloads: map[string]error{}}
	path, err := filepath.Abs(filepath.Join(dir, CatalogueFile))
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		m.Source.Catalogue = path
	}

	m.com, err = h.Connect()
	return m, err
}

// Close releases the connection to the Windows Update Agent.
func (m *WindowsUpdate) Close() { m.com.Close() }

// RebootRequired returns the Windows Update Agent's own flag.
func (m *WindowsUpdate) RebootRequired() (bool, error) { return wua.RebootRequired(m.com) }

// WindowsSource is where a Windows host searches for updates.
type WindowsSource wua.Source

// Offline reports whether the source is a CatalogueFile, which has no update files.
func (s WindowsSource) Offline() bool { return s.Catalogue != "" }

// Name identifies the source in messages.
func (s WindowsSource) Name() string {
	switch {
	case s.Offline():
		return CatalogueFile
	case s.WSUS:
		return "WSUS"
	}
	return "Windows Update"
}

// UpdateTarget names an update by its KB. Updates have no version, so the title takes its
// place, with the start of the ID because a reissue keeps both KB and title.
func UpdateTarget(u *wua.Update) Target {
	name := u.ID
	if len(u.KBs) > 0 {
		name = "KB" + u.KBs[0]
	}
	title := OneSpace(strings.Replace(u.Title, "("+name+")", "", 1))
	return Target{Name: name, Version: fmt.Sprintf("%s [%.8s]", title, u.ID)}
}

func UpdatePresent(u *wua.Update) bool { return u.Installed || u.PendingReboot }

// UpdateLists has nothing to do: every search contacts the source. That includes the search
// after an installation, which can make further updates applicable.
func (m *WindowsUpdate) UpdateLists(context.Context) error { return nil }

// search updates m.last, unless nothing was installed since the last search.
func (m *WindowsUpdate) search() error {
	if m.searched {
		return m.failure
	}

	m.searched = true
	m.failure = nil
	if err := m.searchAgain(); err != nil {
		m.failure = fmt.Errorf("cannot search %s: %w", m.Source.Name(), err)
	}
	return m.failure
}

func (m *WindowsUpdate) searchAgain() error {
	if m.agent == nil {
		agent, err := wua.New(m.com, wua.Source(m.Source))
		if err != nil {
			return err
		}
		m.agent = agent
	}

	result, err := m.agent.Search()
	if err != nil {
		return err
	}
	m.Last = result

	// A source may stop listing an update once it is installed, or list it as missing until the reboot.
	for _, added := range m.added {
		if u := m.Find(UpdateTarget(added)); u == nil {
			result.Updates = append(result.Updates, added)
		} else if added.PendingReboot {
			u.PendingReboot = true
		}
	}
	return nil
}

func (m *WindowsUpdate) Find(t Target) *wua.Update {
	if i := slices.IndexFunc(m.Last.Updates, func(u *wua.Update) bool { return UpdateTarget(u) == t }); i >= 0 {
		return m.Last.Updates[i]
	}
	return nil
}

// Installed falls back on the agent's results if the search after an installation fails,
// so that the changes are still recorded. The host is unknown then.
func (m *WindowsUpdate) Installed(context.Context) (all []Package, err error) {
	err = m.search()
	if m.Last == nil {
		return nil, err
	}
	for _, u := range m.Last.Updates {
		if UpdatePresent(u) {
			all = append(all, Package{Target: UpdateTarget(u)})
		}
	}
	return all, nil
}

func (m *WindowsUpdate) Inspect(ctx context.Context) (*Found, error) {
	if err := m.search(); err != nil {
		return nil, err
	}
	packages, err := m.Installed(ctx)
	return &Found{Packages: packages}, err
}

// each calls f for the updates of a request, until one fails.
func (m *WindowsUpdate) each(req InstallRequest, f func(*wua.Update) error) error {
	if m.Source.Offline() {
		return ErrScanOnly
	}
	for _, t := range req.Install {
		u := m.Find(t)
		if u == nil {
			return fmt.Errorf("%s no longer offers it", m.Source.Name())
		}
		if err := f(u); err != nil {
			return err
		}
	}
	return nil
}

func (m *WindowsUpdate) Resolve(_ context.Context, req InstallRequest) (steps []Step, err error) {
	err = m.each(req, func(u *wua.Update) error {
		t := UpdateTarget(u)
		steps = append(steps, Step{Action: Add, Name: t.ID(), To: t.Version})
		return nil
	})
	return steps, err
}

func (m *WindowsUpdate) Fetch(_ context.Context, req InstallRequest) error {
	return m.each(req, func(u *wua.Update) error {
		// After a failure, the worker calls fetch again with subsets of the request.
		if _, tried := m.downloads[u.ID]; !tried {
			m.downloads[u.ID] = m.agent.Download(u)
		}
		return m.downloads[u.ID]
	})
}

func (m *WindowsUpdate) Install(_ context.Context, req InstallRequest) error {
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
func (m *WindowsUpdate) Files(context.Context, []Target) ([]string, error)        { return nil, nil }
func (m *WindowsUpdate) RepairDatabase(context.Context, func([]Step) error) error { return nil }
