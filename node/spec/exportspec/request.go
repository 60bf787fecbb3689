package exportspec

// A request tells a connected machine what the hosts of a room (an air-gapped network) have, so
// that it can download what they need (node/system/pkgexport). It names no host.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
)

// MaxRequest is the size limit of a request, in bytes.
const MaxRequest = 128 << 20

const requestFormat = "fleet bundle request 1"

// Request describes what some hosts need.
type Request struct {
	Format    string            `json:"Format"`
	Created   time.Time         `json:"Created"`
	Room      string            `json:"Room,omitempty"`  // the name of the fleet; absent before release 0.6.0
	Fleet     fleet.ID          `json:"Fleet,omitempty"` // likewise its ID
	Signers   []string          `json:"Signers"`         // the keys whose bundles the room imports
	Systems   []*HostSystem     `json:"Systems"`
	Baselines []json.RawMessage `json:"Baselines,omitempty"` // besides the predefined ones
	Have      []Held            `json:"Have,omitempty"`
}

// Held is files that the room already has.
type Held struct {
	In    string          `json:"In"` // names a snapshot or bundle in messages
	Files []fileset.Entry `json:"Files"`
}

// HostSystem is the hosts that have the same sources.
type HostSystem struct {
	Sources
	Packages []string `json:"Packages"` // of all hosts; see Description
	Hosts    [][]byte `json:"Hosts"`    // for each distinct host, a bitmap of its Packages
}

// Description is what one host contributes to a request.
type Description struct {
	Sources
	Packages []string `json:"Packages"` // the relations in dpkg's status, or lines of rpm's package list
}

// Sources is the configuration of a package manager, without credentials.
type Sources struct {
	Release       map[string]string `json:"Release"`       // from os-release
	Architectures []string          `json:"Architectures"` // the native one first
	Settings      map[string]string `json:"Settings,omitempty"`
	Keys          [][]byte          `json:"Keys,omitempty"` // the vendors' public keys

	Lists       []AptList `json:"Lists,omitempty"`
	Preferences string    `json:"Preferences,omitempty"`

	Repositories []RPMRepository   `json:"Repositories,omitempty"`
	Variables    map[string]string `json:"Variables,omitempty"`
	Modules      map[string]string `json:"Modules,omitempty"` // the files of modules.d

	// KeyIDs identifies the keys that dnf can use, including those in the rpm database. It is nil for a
	// host before release 0.5.0.
	KeyIDs []string `json:"KeyIDs,omitzero"`
}

// AptList is one package list of an apt source.
type AptList struct {
	Name         string `json:"Name"` // of its file on the host
	URL          string `json:"URL"`
	Mirror       string `json:"Mirror,omitempty"` // where to download, if URL names a list of mirrors
	Suite        string `json:"Suite"`
	Component    string `json:"Component,omitempty"`
	Architecture string `json:"Architecture,omitempty"`
}

// RPMRepository is an enabled repository of dnf.
type RPMRepository struct {
	ID       string            `json:"ID"`
	Name     string            `json:"Name"` // identifies it across hosts, by platform, ID and URL
	Settings map[string]string `json:"Settings"`
}

// The settings that a request can have.
var (
	ReleaseKeys  = []string{"ID", "ID_LIKE", "VERSION_ID", "VERSION_CODENAME", "UBUNTU_CODENAME", "PLATFORM_ID"}
	AptSettings  = []string{"APT::Default-Release", "APT::Install-Recommends", "APT::Install-Suggests", AptValidity}
	DnfSettings  = []string{"exclude", "excludepkgs", "install_weak_deps", "repo_gpgcheck", "module_platform_id"}
	RPMURLKeys   = []string{"baseurl", "metalink", "mirrorlist"}
	RepoSettings = slices.Concat(RepoOptions, RPMURLKeys)
	RepoOptions  = []string{"gpgkey", "repo_gpgcheck", "exclude", "excludepkgs", "includepkgs", "priority", "module_hotfixes"}
)

// AptValidity is the setting with which apt rejects expired indexes.
const AptValidity = "Acquire::Check-Valid-Until"

// NewRequest returns a request without hosts.
func NewRequest(now time.Time) *Request {
	return &Request{Format: requestFormat, Created: now.UTC().Truncate(time.Second), Signers: []string{}}
}

// Add includes a host.
func (r *Request) Add(d *Description) {
	i := slices.IndexFunc(r.Systems, func(s *HostSystem) bool { return reflect.DeepEqual(s.Sources, d.Sources) })
	if i < 0 {
		i = len(r.Systems)
		r.Systems = append(r.Systems, &HostSystem{Sources: d.Sources})
	}
	r.Systems[i].addHost(d.Packages)
}

// addHost adds a host's bitmap, in which bit n%8 of byte n/8 is set if the host has s.Packages[n].
// It only appends to s.Packages, so the bitmaps of earlier hosts stay valid.
func (s *HostSystem) addHost(packages []string) {
	numbers := map[string]int{}
	for n, text := range s.Packages {
		numbers[text] = n
	}
	var bitmap []byte
	for _, text := range packages {
		n, known := numbers[text]
		if !known {
			n = len(s.Packages)
			s.Packages = append(s.Packages, text)
		}
		for len(bitmap) <= n/8 {
			bitmap = append(bitmap, 0)
		}
		bitmap[n/8] |= 1 << (n % 8)
	}

	// Hosts with the same packages need the same downloads.
	if !slices.ContainsFunc(s.Hosts, func(other []byte) bool { return bytes.Equal(other, bitmap) }) {
		s.Hosts = append(s.Hosts, bitmap)
	}
}

// Held returns where the room has each of its files.
func (r *Request) Held() map[fileset.File]string {
	held := map[fileset.File]string{}
	for _, h := range r.Have {
		for _, e := range h.Files {
			held[e.File] = cmp.Or(held[e.File], h.In, "an earlier bundle")
		}
	}
	return held
}

// PackagesOf returns the packages of one of s.Hosts.
func (s *HostSystem) PackagesOf(bitmap []byte) (all []string) {
	for n, text := range s.Packages {
		if n/8 < len(bitmap) && bitmap[n/8]&(1<<(n%8)) != 0 {
			all = append(all, text)
		}
	}
	return all
}

// Product names the system, as in Debian12.
func (s *Sources) Product() string {
	_, product := patchspec.OSRelease(s.Release).System()
	return product
}

// URLs lists the repositories.
func (s *Sources) URLs() (all []string) {
	for _, l := range s.Lists {
		all = append(all, l.URL)
	}
	for _, repo := range s.Repositories {
		all = append(all, repo.URL())
	}
	return slices.Compact(slices.Sorted(slices.Values(all)))
}

// URL returns the location of the repository, or of its list of mirrors. Of several, it returns the first.
func (r *RPMRepository) URL() string {
	first, _, _ := strings.Cut(r.Locations(), " ")
	return strings.TrimSuffix(first, ",")
}

// Locations returns the setting that locates the repository. A baseurl can list several URLs.
func (r *RPMRepository) Locations() string {
	return cmp.Or(r.Settings["baseurl"], r.Settings["metalink"], r.Settings["mirrorlist"])
}

// Encode returns the request as text that a person can review.
func (r *Request) Encode() []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", " ")
	_ = e.Encode(r) //nolint:errcheck // the baselines are valid JSON, and nothing else can fail
	return b.Bytes()
}

// ParseRequest reads a request.
func ParseRequest(b []byte) (*Request, error) {
	incomplete := fleet.Errorf(fleet.Invalid, "it is not a complete bundle request").
		WithHint("create one with: fleet bundle request --all > FILE")

	text, err := savedtext.UTF8(b)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	r := new(Request)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, incomplete
	}

	switch {
	case !strings.HasPrefix(r.Format, "fleet bundle request "):
		return nil, incomplete
	case r.Format != requestFormat:
		return nil, fleet.Errorf(fleet.Invalid, "it has the unknown format %.40q", r.Format).
			WithHint("use the room's release of fleet, or a later one")
	case len(r.Systems) == 0 || slices.Contains(r.Systems, nil):
		return nil, fleet.Errorf(fleet.Invalid, "it describes no host")
	}

	for _, s := range r.Systems {
		if err := s.Check(); err != nil {
			return r, err
		}
	}
	for _, held := range r.Have {
		if err := fileset.CheckEntries(held.Files); err != nil {
			return r, err
		}
	}
	return r, nil
}

var (
	plainWord  = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9_.:+-]{0,199}$`)
	sourceWord = lazyregexp.New(`^[^\s\x00"#\[\]]*$`) // nothing that starts another word, a comment or options in sources.list
	plainLine  = lazyregexp.New(`^[^\x00-\x1f"\\]*$`) // no control characters, double quotes or backslashes
)

// Check rejects values that would change the meaning of the configuration files made from them.
func (s *Sources) Check() error {
	if s.Product() == "" || len(s.Architectures) == 0 {
		return invalidValue("system", fmt.Sprint(s.Release))
	}

	if err := checkSettings(s.Release, ReleaseKeys); err != nil {
		return err
	}
	if err := checkSettings(s.Settings, slices.Concat(AptSettings, DnfSettings)); err != nil {
		return err
	}
	variables := slices.Collect(maps.Keys(s.Variables)) // there is no fixed list; the names are checked below
	if err := checkSettings(s.Variables, variables); err != nil {
		return err
	}

	// These become file names, section names or command-line options.
	names := slices.Concat(s.Architectures, variables, slices.Collect(maps.Keys(s.Modules)))
	for _, repo := range s.Repositories {
		if err := checkSettings(repo.Settings, RepoSettings); err != nil {
			return err
		}
		if repo.ID == "main" { // that section has dnf's global settings
			return invalidValue("repository", repo.ID)
		}
		names = append(names, repo.ID)
	}
	for _, name := range names {
		if !plainWord.MatchString(name) {
			return invalidValue("name", name)
		}
	}

	for _, l := range s.Lists {
		text := l.Name + l.URL + l.Mirror + l.Suite + l.Component + l.Architecture
		if !sourceWord.MatchString(text) || l.Suite == "" {
			return invalidValue("source", l.URL+" "+l.Suite)
		}
	}
	return nil
}

func checkSettings(values map[string]string, allowedKeys []string) error {
	for key, value := range values {
		if !slices.Contains(allowedKeys, key) || !plainLine.MatchString(value) {
			return invalidValue("setting", key+"="+value)
		}
	}
	return nil
}

func invalidValue(what, value string) error {
	return fleet.Errorf(fleet.Invalid, "invalid %s %.100q", what, value)
}
