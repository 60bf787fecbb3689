package patch

import "strings"

// Platform returns the OperatingSystem and product for the inventory's PlatformId and
// PlatformVersion. Both are empty for a derivative, which only a scan can identify.
func Platform(id, version string) (system, product string) {
	if id == "debian" { // the inventory adds the point release
		version, _, _ = strings.Cut(version, ".")
	}
	return OSRelease{"ID": id, "VERSION_ID": version}.System()
}
