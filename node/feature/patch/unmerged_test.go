package patch

import (
	"fmt"
	"testing"
)

// dpkg has unpacked a configuration file as .dpkg-new, and moves it into place when it configures the package.
func TestUnpackedConfigFileIsNotToBeMerged(t *testing.T) {
	h := newTestHost(t, "")
	h.write("/etc/unpacked.conf.dpkg-new", "")
	h.write("/etc/edited.conf.dpkg-dist", "")

	files := unmergedConfigFiles(h.Path("/etc"))

	same(t, "to be merged", fmt.Sprint(files), "["+h.Path("/etc/edited.conf.dpkg-dist")+"]")
}
