// Package joinscript writes the shell script that installs fleet on a new host and joins it.
// Package joindownload is the voters' side of it.
package joinscript

import (
	_ "embed"
	"maps"
	"slices"
	"strings"
	"text/template"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/run"
)

//go:embed join.sh.tmpl
var scriptTemplate string

// unames has the output of "uname -sm" on each platform that a script can install.
var unames = map[string]string{
	"linux/amd64": "Linux x86_64",
	"linux/arm64": "Linux aarch64",
}

// Binaries has the digest of the binary for each platform.
type Binaries map[string]fleet.Digest

// Platforms returns the platforms in order.
func (b Binaries) Platforms() []string { return slices.Sorted(maps.Keys(b)) }

// scriptValues is the input of scriptTemplate.
type scriptValues struct {
	Token      string
	Activation string
	Voters     string // separated by spaces
	Expires    int64  // Unix time
	MaxSize    int64  // of one download, in bytes
	MaxSeconds int64  // of one download
	Binaries   []scriptBinary
}

type scriptBinary struct{ Uname, Digest string }

// Render returns the script for a token. It retries until the token expires.
func Render(token identity.JoinToken, expires time.Time, binaries Binaries) (string, error) {
	values := scriptValues{
		Token:      token.Encode(),
		Activation: string(token.Activation),
		Voters:     strings.Join(token.Addresses, " "),
		Expires:    expires.Unix(),
		MaxSize:    fleet.MaxBinary,
		MaxSeconds: int64(fleet.BinaryTime(fleet.MaxBinary).Seconds()),
	}
	for _, platform := range binaries.Platforms() {
		values.Binaries = append(values.Binaries, scriptBinary{Uname: unames[platform], Digest: binaries[platform].String()})
	}

	parsed, err := template.New("join.sh").Funcs(template.FuncMap{"quote": run.Quote}).Parse(scriptTemplate)
	if err != nil {
		return "", err
	}
	var script strings.Builder
	if err := parsed.Execute(&script, values); err != nil {
		return "", err
	}
	return script.String(), nil
}
