package pkgmanager

// This file parses apt's index files and their descriptions. Each suite of a repository has a signed
// Release file, which has the checksums of its Packages files. A Packages file has one stanza for
// each package version: a block of "Key: value" lines that ends with a blank line.

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/mail"
	"os"
	"strconv"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// aptTarget is a stanza of "apt-get indextargets", which describes one index file that apt downloads:
//
//	Created-By: Packages
//	MetaKey: main/binary-amd64/Packages
//	Repo-URI: http://host/
//	Filename: /var/lib/apt/lists/host_dists_stable_main_binary-amd64_Packages
//	Sourcesentry: /etc/apt/sources.list:1
type aptTarget map[string]string

// prefix is the path of the target's Release files, without their names. For the Filename
// ".../host_dists_stable_main_binary-amd64_Packages" and the MetaKey "main/binary-amd64/Packages",
// it is ".../host_dists_stable_".
func (t aptTarget) prefix() string {
	return strings.TrimSuffix(t["Filename"], t.listName())
}

// listName is the target's MetaKey as apt spells it in file names.
func (t aptTarget) listName() string {
	name := t["MetaKey"]
	for _, special := range "_~=!@$&*" {
		name = strings.ReplaceAll(name, string(special), fmt.Sprintf("%%%02x", special))
	}
	return strings.ReplaceAll(name, "/", "_")
}

// releaseFields returns the fields in the signed part of a Release file.
func releaseFields(text string) map[string]string { return pkgtool.ParseFields(signedText(text)) }

// signedText returns the signed part of a Release file. An InRelease file looks like this:
//
//	-----BEGIN PGP SIGNED MESSAGE-----
//	Hash: SHA512
//
//	Date: Sat, 10 Jun 2023 08:53:33 UTC
//	-----BEGIN PGP SIGNATURE-----
//
// Both BEGIN lines can be followed by headers, such as Hash. They look like fields but are not
// signed, so a peer could add a forged Date to them.
func signedText(text string) string {
	text, _, _ = strings.Cut(text, "\n-----BEGIN PGP SIGNATURE")

	// The headers of the message's own armor end at a blank line. The signature covers neither
	// the white space in that line, nor a "- " before any later one.
	inHeaders := strings.Contains(text, "-----BEGIN PGP SIGNED MESSAGE")
	var signed strings.Builder
	for line := range strings.Lines(text) {
		if inHeaders {
			inHeaders = strings.TrimSpace(line) != ""
			continue
		}
		signed.WriteString(strings.TrimPrefix(line, "- "))
	}
	return signed.String()
}

// releaseDate reads the date in the signed part of a Release file; it is zero if there is none.
func releaseDate(text string) time.Time {
	date, _ := mail.ParseDate(releaseFields(text)["Date"]) //nolint:errcheck // zero is older than any known date
	return date
}

func readPackages(path string, wanted map[patchspec.Target]bool, each func(l Location, stanza string)) error {
	if len(wanted) == 0 {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(parsePackages(file, wanted, each), file.Close())
}

// parsePackages finds versions in a Packages file. The paths are apt's names for the files.
func parsePackages(r io.Reader, wanted map[patchspec.Target]bool, each func(l Location, stanza string)) error {
	// The extra blank line ends the last stanza.
	lines := bufio.NewScanner(io.MultiReader(r, strings.NewReader("\n\n")))
	lines.Buffer(nil, maxElement)

	var stanza []byte
	for lines.Scan() {
		if len(lines.Bytes()) > 0 {
			stanza = append(stanza, lines.Bytes()...)
			stanza = append(stanza, '\n')
			if len(stanza) > maxElement {
				return bufio.ErrTooLong
			}
			continue
		}

		if err := visitIfWanted(string(stanza), wanted, each); err != nil {
			return err
		}
		stanza = stanza[:0]
	}
	return lines.Err()
}

// visitIfWanted calls visit for a stanza of a Packages file if it describes a wanted version.
func visitIfWanted(stanza string, wanted map[patchspec.Target]bool, visit func(l Location, stanza string)) error {
	fields := pkgtool.ParseFields(stanza)
	t := patchspec.Target{Name: fields["Package"], Arch: fields["Architecture"], Version: fields["Version"]}
	if !wanted[t] {
		return nil
	}

	size, sizeErr := strconv.ParseInt(fields["Size"], 10, 64)
	_, nameErr := patchspec.ParseTarget(t.Line()) // validates t, which becomes a file name
	if sizeErr != nil || nameErr != nil {
		return errUnparsableOutput("a package list", stanza)
	}

	digest := cmp.Or(fields["SHA256"], fields["SHA512"]) // apt accepts no others
	visit(newLocation(t, digest, size, debFile(t)), stanza)
	return nil
}
