package upgradeorder

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"debug/macho"
	"debug/pe"
	"errors"
	"fmt"
	"io"
	"os"

	"fleet/node/fleet"
)

// modulePath is the main module in the build info of every fleet binary.
const modulePath = "fleet"

// Inspect returns the platform, size and digest of a file. It fails unless the file is a fleet binary.
func Inspect(path string) (p Program, err error) {
	f, err := os.Open(path)
	if err != nil {
		return p, fleet.Errorf(fleet.NotFound, "%w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	info, err := f.Stat()
	switch {
	case err != nil:
		return p, fmt.Errorf("inspect %s: %w", path, err)
	case !info.Mode().IsRegular():
		return p, fleet.Errorf(fleet.Invalid, "%s is not a regular file", path)
	case info.Size() == 0:
		return p, fleet.Errorf(fleet.Invalid, "%s is empty", path)
	case info.Size() > fleet.MaxBinary:
		return p, fleet.Errorf(fleet.TooLarge, "%s is %d bytes; the limit for a binary is %d MiB",
			path, info.Size(), fleet.MaxBinary>>20)
	}

	p.Platform, err = platformOf(f)
	if err != nil {
		return p, fleet.Errorf(fleet.Invalid, "%s is not a binary that hosts can run: %w", path, err)
	}
	build, err := buildinfo.Read(f)
	if err != nil || build.Main.Path != modulePath {
		what := "it was not built with Go"
		if err == nil {
			what = fmt.Sprintf("its module is %.80q", build.Main.Path)
		}
		return p, fleet.Errorf(fleet.Invalid, "%s is a binary for %s, but not fleet: %s", path, p.Platform, what)
	}

	h := sha256.New()
	p.Size, err = io.Copy(h, io.NewSectionReader(f, 0, fleet.MaxBinary+1))
	if err != nil {
		return p, fmt.Errorf("read %s: %w", path, err)
	}
	p.Digest = fleet.Digest(h.Sum(nil))
	return p, nil
}

// GOARCH by the machine type in each format's header.
var (
	elfArch = map[elf.Machine]string{
		elf.EM_X86_64:    "amd64",
		elf.EM_AARCH64:   "arm64",
		elf.EM_386:       "386",
		elf.EM_ARM:       "arm",
		elf.EM_RISCV:     "riscv64",
		elf.EM_S390:      "s390x",
		elf.EM_LOONGARCH: "loong64",
	}
	peArch = map[uint16]string{
		pe.IMAGE_FILE_MACHINE_AMD64: "amd64",
		pe.IMAGE_FILE_MACHINE_ARM64: "arm64",
		pe.IMAGE_FILE_MACHINE_I386:  "386",
	}
	machoArch = map[macho.Cpu]string{
		macho.CpuAmd64: "amd64",
		macho.CpuArm64: "arm64",
	}
)

// platformOf reads the platform from an executable's header.
func platformOf(f io.ReaderAt) (string, error) {
	head := make([]byte, 4)
	if _, err := f.ReadAt(head, 0); err != nil {
		return "", errors.New("the file is too short")
	}

	var system, arch string
	switch {
	case bytes.Equal(head, []byte(elf.ELFMAG)):
		e, err := elf.NewFile(f)
		if err != nil {
			return "", err
		}
		system, arch = "linux", elfArch[e.Machine]
		if e.Machine == elf.EM_PPC64 && e.Data == elf.ELFDATA2LSB {
			arch = "ppc64le"
		}
		if e.OSABI == elf.ELFOSABI_FREEBSD {
			system = "freebsd"
		}
	case head[0] == 'M' && head[1] == 'Z':
		w, err := pe.NewFile(f)
		if err != nil {
			return "", err
		}
		system, arch = "windows", peArch[w.Machine]
	case bytes.Equal(head, []byte{0xcf, 0xfa, 0xed, 0xfe}): // 64-bit Mach-O, little-endian
		m, err := macho.NewFile(f)
		if err != nil {
			return "", err
		}
		system, arch = "darwin", machoArch[m.Cpu]
	default:
		return "", errors.New("not an ELF, PE or Mach-O file")
	}

	if arch == "" {
		return "", errors.New("unsupported CPU architecture")
	}
	return system + "/" + arch, nil
}

// Facts is the output of "fleet version -o json".
type Facts struct {
	Version  string   `json:"Version"`
	Platform string   `json:"Platform"`
	DataDirs []string `json:"DataDirs"` // formats of the data directory that it reads

	FeatureLevel uint32 `json:"FeatureLevel,omitempty"` // the highest that it supports; 0 before release 0.6.0
}
