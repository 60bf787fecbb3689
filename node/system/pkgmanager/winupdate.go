package pkgmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/com"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
	"fleet/node/system/wua"
)

// ErrScanOnly rejects an installation from an offline catalog.
var ErrScanOnly = errors.New("the offline catalogue has no update files")

// WindowsUpdate is the Windows Update Agent as a manager. Each update is a package that
// is either installed or not; see patchscan.UpdateTarget.
type WindowsUpdate struct {
	com    com.Apartment
	Source patchscan.WindowsSource
	agent  *wua.Agent // nil before the first search

	Last     *wua.Result // result of the last successful search
	searched bool        // a search has run since the last change; one takes minutes
	failure  error       // error of the latest search

	downloads map[string]error // by update ID
	added     []*wua.Update    // installed by this process, according to the agent
}

// OpenWindowsUpdate connects to the Windows Update Agent. It uses the offline catalog in dir, if any.
func OpenWindowsUpdate(h *pkgtool.WindowsHost, dir string) (*WindowsUpdate, error) {
	m := &WindowsUpdate{Source: patchscan.WindowsSource{WSUS: h.WSUS}, downloads: map[string]error{}}
	path, err := filepath.Abs(filepath.Join(dir, patchscan.CatalogueFile))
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
func (w *WindowsUpdate) Close() { w.com.Close() }

// RebootRequired returns the Windows Update Agent's own flag.
func (w *WindowsUpdate) RebootRequired() (bool, error) { return wua.RebootRequired(w.com) }

// UpdateLists has nothing to do: every search contacts the source. That includes the search
// after an installation, which can make further updates applicable.
func (w *WindowsUpdate) UpdateLists(context.Context) error { return nil }

// search updates w.Last, unless nothing was installed since the last search.
func (w *WindowsUpdate) search() error {
	if w.searched {
		return w.failure
	}

	w.searched = true
	w.failure = nil
	if err := w.searchAgain(); err != nil {
		w.failure = fmt.Errorf("cannot search %s: %w", w.Source.Name(), err)
	}
	return w.failure
}

func (w *WindowsUpdate) searchAgain() error {
	if w.agent == nil {
		agent, err := wua.New(w.com, wua.Source(w.Source))
		if err != nil {
			return err
		}
		w.agent = agent
	}

	result, err := w.agent.Search()
	if err != nil {
		return err
	}
	w.Last = result

	// A source may stop listing an update once it is installed, or list it as missing until the reboot.
	for _, added := range w.added {
		if u := w.Find(patchscan.UpdateTarget(added)); u == nil {
			result.Updates = append(result.Updates, added)
		} else if added.PendingReboot {
			u.PendingReboot = true
		}
	}
	return nil
}

// Find returns an update of the last search, or nil.
func (w *WindowsUpdate) Find(t patchspec.Target) *wua.Update {
	if i := slices.IndexFunc(w.Last.Updates, func(u *wua.Update) bool { return patchscan.UpdateTarget(u) == t }); i >= 0 {
		return w.Last.Updates[i]
	}
	return nil
}

// Installed falls back on the agent's results if the search after an installation fails,
// so that the changes are still recorded. The host is unknown then.
func (w *WindowsUpdate) Installed(context.Context) (all []patchspec.Package, err error) {
	err = w.search()
	if w.Last == nil {
		return nil, err
	}
	for _, u := range w.Last.Updates {
		if patchscan.UpdatePresent(u) {
			all = append(all, patchspec.Package{Target: patchscan.UpdateTarget(u)})
		}
	}
	return all, nil
}

// Inspect returns only the installed updates. The available ones are in Last.
func (w *WindowsUpdate) Inspect(ctx context.Context) (*patchscan.Found, error) {
	if err := w.search(); err != nil {
		return nil, err
	}
	packages, err := w.Installed(ctx)
	return &patchscan.Found{Packages: packages}, err
}

// each calls f for the updates of a request, until one fails.
func (w *WindowsUpdate) each(req InstallRequest, f func(*wua.Update) error) error {
	if w.Source.Offline() {
		return ErrScanOnly
	}
	for _, t := range req.Install {
		u := w.Find(t)
		if u == nil {
			return fmt.Errorf("%s no longer offers it", w.Source.Name())
		}
		if err := f(u); err != nil {
			return err
		}
	}
	return nil
}

// Resolve returns one step for each requested update.
func (w *WindowsUpdate) Resolve(_ context.Context, req InstallRequest) (steps []patchspec.Step, err error) {
	err = w.each(req, func(u *wua.Update) error {
		t := patchscan.UpdateTarget(u)
		steps = append(steps, patchspec.Step{Action: patchspec.Add, Name: t.ID(), To: t.Version})
		return nil
	})
	return steps, err
}

// Fetch downloads each requested update, at most once.
func (w *WindowsUpdate) Fetch(_ context.Context, req InstallRequest) error {
	return w.each(req, func(u *wua.Update) error {
		// After a failure, the worker calls Fetch again with subsets of the request.
		if _, tried := w.downloads[u.ID]; !tried {
			w.downloads[u.ID] = w.agent.Download(u)
		}
		return w.downloads[u.ID]
	})
}

// Install installs the requested updates one at a time, until one fails.
func (w *WindowsUpdate) Install(_ context.Context, req InstallRequest) error {
	return w.each(req, func(u *wua.Update) error {
		w.searched = false
		reboot, err := w.agent.Install(u)
		if err != nil {
			return err
		}

		u.Installed = true
		u.PendingReboot = reboot
		w.added = append(w.added, u)
		return nil
	})
}

// Files lists nothing, because Windows tracks files in use by itself.
func (w *WindowsUpdate) Files(context.Context, []patchspec.Target) ([]string, error) { return nil, nil }

// RepairDatabase does nothing, because Windows completes or rolls back interrupted updates by itself.
func (w *WindowsUpdate) RepairDatabase(context.Context, func([]patchspec.Step) error) error {
	return nil
}

// RebootReasons names the updates that wait for a reboot. required is the agent's own flag.
func (w *WindowsUpdate) RebootReasons(required bool) []string {
	var pending []string
	if w.Last != nil {
		for _, u := range w.Last.Updates {
			if u.PendingReboot {
				pending = append(pending, patchscan.UpdateTarget(u).Name)
			}
		}
	}
	if !required && len(pending) == 0 {
		return nil
	}
	return []string{"requested by " + cmp.Or(textlist.Abbreviate(pending), "Windows Update")}
}

// ExpectReboot predicts a reboot from the updates' metadata.
func (w *WindowsUpdate) ExpectReboot(steps []patchspec.Step) []string {
	var names []string
	for _, s := range steps {
		if w.Find(s.Target()).MayReboot {
			names = append(names, s.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"may be requested by " + textlist.Abbreviate(names)}
}
