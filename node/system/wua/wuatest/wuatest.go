// Package wuatest simulates the documented object model of the Windows Update Agent.
// It rejects unknown members, wrong kinds of invocation, wrong argument types, and
// downloads and installations that come too early.
package wuatest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/system/com"
	"fleet/node/system/wua"
)

// IDs of classifications.
const (
	Security = "0FA1201D-4330-4FA8-8AE9-B877473B6441"
	Updates  = "CD5FFD1E-E932-4E3A-BF74-18BF0B1BBD83"
	Upgrades = "3689BDC8-B205-4AF4-8D4A-A63924C5E9D5"
)

// Values of the enumerations in wuapi.h.
const (
	orcSucceeded int32 = 2
	orcFailed    int32 = 4

	irbNeverReboots     int32 = 0
	irbCanRequestReboot int32 = 2

	iiNormal                    int32 = 0
	iiRequiresExclusiveHandling int32 = 2
)

// Update is a simulated update.
type Update struct {
	ID, KB, Class, Severity string
	Published               time.Time
	Supersedes              []string
	Requires                *Update // it is not applicable until this is installed

	Office, Installed, Hidden, EULA, Reboots, Exclusive, Interactive bool

	DownloadError wua.HRESULT
	InstallErrors []wua.HRESULT // one for each attempt
	RollsBack     bool          // rolled back at the reboot
	Vanishes      bool          // omitted from searches once installed

	downloaded, pending bool
}

// Host is a simulated host. It implements com.Apartment.
type Host struct {
	Updates       []*Update
	SearchCode    int32 // 0 is orcSucceeded
	Warnings      []wua.HRESULT
	Fail          map[string]wua.HRESULT // by member name
	Busy          bool
	PendingReboot bool
	AfterInstall  func()

	Calls []string // methods and assignments, in order
}

// Reboot completes or rolls back the pending updates.
func (h *Host) Reboot() {
	h.PendingReboot = false
	for _, u := range h.Updates {
		if u.pending {
			u.pending = false
			u.Installed = !u.RollsBack
		}
	}
}

// members has the properties and methods of an object, by signature:
//
//	"Count"                reads a property
//	"Item[int32]"          reads an indexed property
//	"ServiceID=(string)"   assigns a property
//	"Search(string)"       calls a method
//
// A value is either the result itself, or a method that computes it. With nil, the invocation is
// accepted and has no result.
type members map[string]any

type method = func(args []any) any

// object is a simulated COM object. It implements com.Object.
type object struct {
	host    *Host
	members members
	updates []*Update // the updates that this object represents or operates on
}

func (h *Host) object(m members, updates ...*Update) *object { return &object{h, m, updates} }

func (o *object) String() string {
	var ids []string
	for _, u := range o.updates {
		ids = append(ids, u.ID)
	}
	return strings.Join(ids, ",")
}

// memberForms has the format of a key in members for each kind of invocation.
var memberForms = map[com.Kind]string{com.Get: "%s[%s]", com.Put: "%s=(%s)", com.Method: "%s(%s)"}

// Invoke finds a member by its name, the kind of invocation and the types of the arguments. It
// calls a member that is a function, and returns any other as it is.
func (o *object) Invoke(kind com.Kind, name string, args ...any) (any, error) {
	if kind != com.Get {
		values := strings.TrimSpace(fmt.Sprintln(args...)) // unlike Sprint, it also separates strings
		o.host.Calls = append(o.host.Calls, fmt.Sprintf(memberForms[kind], name, values))
	}

	v, ok := o.members[signatureOf(kind, name, args)]
	if !ok {
		return nil, com.HRESULT(0x80020006) // DISP_E_UNKNOWNNAME
	}
	if hr, fails := o.host.Fail[name]; fails {
		return nil, com.HRESULT(hr)
	}
	if f, ok := v.(method); ok {
		v = f(args)
	}
	return v, nil
}

// signatureOf returns the key in members for an invocation, such as "Add(object)".
func signatureOf(kind com.Kind, name string, args []any) string {
	var types []string
	for _, arg := range args {
		goType := fmt.Sprintf("%T", arg)
		types = append(types, strings.TrimPrefix(goType, "*wuatest."))
	}
	signature := fmt.Sprintf(memberForms[kind], name, strings.Join(types, ","))
	return strings.TrimSuffix(signature, "[]") // a plain property has no brackets
}

func collection[T any](h *Host, items ...T) *object {
	return h.object(members{
		"Count":       int32(len(items)),
		"Item[int32]": func(args []any) any { return items[args[0].(int32)] },
	})
}

// Close only records the call.
func (h *Host) Close() { h.Calls = append(h.Calls, "Close") }

// Create creates one of the agent's classes.
func (h *Host) Create(progID string) (com.Object, error) {
	switch progID {
	case "Microsoft.Update.Session":
		return h.newSession(), nil
	case "Microsoft.Update.ServiceManager":
		service := h.object(members{"ServiceID": "scan-service"})
		return h.object(members{"AddScanPackageService(string,string,int32)": service}), nil
	case "Microsoft.Update.SystemInfo":
		return h.object(members{"RebootRequired": h.PendingReboot}), nil
	case "Microsoft.Update.UpdateColl":
		return h.newUpdateCollection(), nil
	default:
		return nil, com.HRESULT(0x800401F3) // CO_E_CLASSSTRING
	}
}

func (h *Host) newSession() *object {
	searcher := h.object(members{
		"ServerSelection=(int32)":                    nil,
		"ServiceID=(string)":                         nil,
		"IncludePotentiallySupersededUpdates=(bool)": nil,
		"Search(string)":                             h.search,
	})
	return h.object(members{
		"ClientApplicationID=(string)": nil,
		"CreateUpdateSearcher()":       searcher,
		"CreateUpdateDownloader()":     h.createDownloader,
		"CreateUpdateInstaller()":      h.createInstaller,
	})
}

func (h *Host) createDownloader([]any) any {
	return h.operation("Download()", download, members{})
}

func (h *Host) createInstaller([]any) any {
	return h.operation("Install()", h.install, members{
		"IsBusy":                    h.Busy,
		"AllowSourcePrompts=(bool)": nil,
		"ForceQuiet=(bool)":         nil,
	})
}

// newUpdateCollection returns an empty collection, whose Add returns the index of the new update.
func (h *Host) newUpdateCollection() *object {
	o := h.object(members{})
	o.members["Add(object)"] = func(args []any) any {
		added := args[0].(*object)
		o.updates = append(o.updates, added.updates...)
		return int32(len(o.updates) - 1)
	}
	return o
}

func (h *Host) search([]any) any {
	var updates, warnings []*object
	for _, u := range h.Updates {
		applicable := u.Requires == nil || u.Requires.Installed
		vanished := u.Vanishes && u.Installed
		if applicable && !vanished {
			updates = append(updates, h.update(u))
		}
	}
	for _, hr := range h.Warnings {
		warnings = append(warnings, h.object(members{"HResult": int32(hr)}))
	}

	return h.object(members{
		"ResultCode": cmp.Or(h.SearchCode, orcSucceeded),
		"Updates":    collection(h, updates...),
		"Warnings":   collection(h, warnings...),
	})
}

// categories returns the collection of an update's product and classification.
func (h *Host) categories(u *Update) *object {
	category := func(kind, id, name string, parent any) *object {
		return h.object(members{"Type": kind, "CategoryID": id, "Name": name, "Parent": parent})
	}
	var categories []*object
	if u.Office {
		family := category("ProductFamily", "477b856e-65c4-4473-b621-a8b230bb70d9", "Office", nil)
		categories = append(categories, category("Product", "office", "Office 2016", family))
	} else {
		family := category("ProductFamily", "6964aab4-c5b5-43bd-a17d-ffb4346a8e1d", "Windows", nil)
		categories = append(categories, category("Product", "server", "Microsoft Server operating system-21H2", family))
	}
	if u.Class != "" {
		// Windows translates these names, so a German one shows whether the caller relies on the ID.
		categories = append(categories, category("UpdateClassification", u.Class, "übersetzt", nil))
	}
	return collection(h, categories...)
}

// installationBehavior returns the object for that property, or nil for an installed update.
func (h *Host) installationBehavior(u *Update) any {
	if u.Installed {
		return nil
	}

	behavior := members{"RebootBehavior": irbNeverReboots, "Impact": iiNormal, "CanRequestUserInput": u.Interactive}
	if u.Reboots {
		behavior["RebootBehavior"] = irbCanRequestReboot
	}
	if u.Exclusive {
		behavior["Impact"] = iiRequiresExclusiveHandling
	}
	return h.object(behavior)
}

// update returns the object that represents u in a search result.
func (h *Host) update(u *Update) *object {
	title := "Update"
	if u.KB != "" {
		title += " (KB" + u.KB + ")"
	}

	return h.object(members{
		"Identity":                 h.object(members{"UpdateID": u.ID}),
		"Title":                    title,
		"KBArticleIDs":             collection(h, strings.Fields(u.KB)...),
		"SecurityBulletinIDs":      collection[string](h),
		"CveIDs":                   nil,
		"MsrcSeverity":             u.Severity,
		"LastDeploymentChangeTime": u.Published,
		"SupersededUpdateIDs":      collection(h, u.Supersedes...),
		"IsInstalled":              u.Installed,
		"RebootRequired":           u.pending,
		"IsHidden":                 u.Hidden,
		"EulaAccepted":             !u.EULA,
		"Categories":               h.categories(u),
		"InstallationBehavior":     h.installationBehavior(u),
		"AcceptEula()": func([]any) any {
			u.EULA = false
			return nil
		},
	}, u)
}

// operation returns a downloader or an installer. It adds two members to m: the assignment of
// Updates, and the named method, which calls do for the first of those updates.
func (h *Host) operation(name string, do func(*Update) wua.HRESULT, m members) *object {
	o := h.object(m)
	m["Updates=(object)"] = func(args []any) any {
		o.updates = slices.Clone(args[0].(*object).updates)
		return nil
	}
	m[name] = func([]any) any {
		u := o.updates[0]
		hr := do(u)

		code := orcSucceeded
		var overall wua.HRESULT
		if hr != 0 {
			code = orcFailed
			overall = 0x80240022 // WU_E_ALL_UPDATES_FAILED
		}
		return h.object(members{
			"HResult":                int32(overall),
			"RebootRequired":         u.pending,
			"GetUpdateResult(int32)": h.object(members{"ResultCode": code, "HResult": int32(hr)}),
		})
	}
	return o
}

func download(u *Update) wua.HRESULT {
	hr := u.DownloadError
	if u.EULA {
		hr = 0x80240023 // WU_E_EULAS_DECLINED
	}
	u.downloaded = hr == 0
	return hr
}

func (h *Host) install(u *Update) (hr wua.HRESULT) {
	switch {
	case !u.downloaded:
		hr = 0x80246007 // WU_E_DM_NOTDOWNLOADED
	case len(u.InstallErrors) > 0:
		hr, u.InstallErrors = u.InstallErrors[0], u.InstallErrors[1:]
	case u.Reboots:
		u.pending = true
		h.PendingReboot = true
	default:
		u.Installed = true
	}
	if h.AfterInstall != nil {
		h.AfterInstall()
	}
	return hr
}
