package advisory

// A host can have several kernels installed, but is vulnerable only through the one that it runs.
// The other packages that are built with a kernel, such as its headers, do not contain the
// vulnerable code. This file recognizes kernel packages, and finds the one that is running.
//
// An image is a package with a bootable kernel. A flavor is a variant of a kernel: cloud-amd64 in
// the uname 6.1.0-9-cloud-amd64, or rt in the package kernel-rt.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
)

// Words that can follow "kernel" in the name of an rpm, as in kernel-rt-modules-extra.
const (
	rpmFlavors        = `rt|64k|debug|default|azure|kvmsmall|preempt`
	rpmSpecialFlavors = `zfcpdump|uki-virt`
	rpmSubpackages    = `core|modules|extra|base|optional|internal|devel|source|syms`
)

var (
	debKernelSource = lazyregexp.New(`^linux($|-)`)
	debOtherSource  = lazyregexp.New(`^linux-(firmware|base$|atm|ftpd|show)`)

	// debImage captures the uname -r in a name such as linux-image-6.1.0-9-amd64.
	debImage = lazyregexp.New(`^linux-image-(?:unsigned-)?([0-9].*?)(?:-unsigned)?$`)

	// debianBuild captures the package version in a uname -v such as "#1 SMP Debian 6.1.27-1 (2023-05-08)".
	debianBuild = lazyregexp.New(` Debian (\S+) \(`)

	// rpm keeps several versions of these packages. It has only one of kernel-headers and the like,
	// which vendors list and update like any package.
	rpmKernel = lazyregexp.New(`^kernel(-(` + rpmFlavors + `|` + rpmSpecialFlavors + `|` + rpmSubpackages + `))*$`)
	rpmImage  = lazyregexp.New(`^kernel(-(` + rpmFlavors + `|core|base))*$`)
)

// IsDebKernel reports whether a source package of Debian or Ubuntu is a kernel.
func IsDebKernel(source string) bool {
	return debKernelSource.MatchString(source) && !debOtherSource.MatchString(source)
}

// namesKernel reports whether a name in a record is that of a kernel.
func (r Release) namesKernel(name string) bool {
	if r.distribution().deb {
		return IsDebKernel(name)
	}
	return rpmKernel.MatchString(name)
}

// IsKernel reports whether a package belongs to a kernel. Such packages are not assessed one by
// one; the result of RunningKernel is assessed instead.
func (r Release) IsKernel(p Package) bool {
	if r.distribution().deb {
		source, _ := p.Upstream()
		return r.namesKernel(source)
	}
	return r.namesKernel(p.Name)
}

// IsImage reports whether a package is a kernel that can boot.
func IsImage(name string) bool {
	isDebImage := debImage.MatchString(name) && !strings.HasSuffix(name, "-dbg")
	return isDebImage || rpmImage.MatchString(name)
}

// DebImageRelease returns the uname -r of the kernel in a deb, or "" if the package is not an image.
func DebImageRelease(name string) string {
	m := debImage.FindStringSubmatch(name)
	if m == nil || !IsImage(name) {
		return ""
	}
	return m[1]
}

// IsUnsignedImage reports whether a deb is the variant of an image without a signature for Secure Boot.
func IsUnsignedImage(name string) bool { return strings.Contains(name, "-unsigned") }

// IsDebKernelMetapackage reports whether a deb depends on the newest image, as linux-image-amd64 does.
func IsDebKernelMetapackage(name string) bool {
	return strings.HasPrefix(name, "linux-image-") && !debImage.MatchString(name)
}

// RunningKernel finds the package of the kernel with the given uname -r and uname -v among a host's
// images. newest is the newest installed version of that package, or else running. If the kernel
// cannot be assessed, problem is the reason.
func (r Release) RunningKernel(uname, build string, images []Package) (running, newest Package, problem string) {
	// Several packages can match one uname. The shortest name wins.
	images = slices.SortedFunc(slices.Values(images), func(a, b Package) int {
		return cmp.Or(len(a.Name)-len(b.Name), strings.Compare(a.Name, b.Name))
	})
	if i := slices.IndexFunc(images, func(p Package) bool { return imageMatchesUname(p, uname) }); i >= 0 {
		running = images[i]
	}

	// Debian's uname -v includes the package version that was booted. If that is not the installed
	// version, the package was replaced or removed since, so describe the one that still runs.
	source, version := running.Upstream()
	if m := debianBuild.FindStringSubmatch(build); m != nil && m[1] != version {
		source = cmp.Or(source, "linux")
		version = m[1]
		running = Package{Name: "linux-image-" + uname, Version: version, Source: source, SourceVersion: version}
	}

	switch {
	case running.Name == "", source == "linux-upstream": // the source of "make bindeb-pkg"
		return running, running, "the running kernel " + uname + " is not from an installed package of the distribution"
	case strings.Contains(version, "bpo"):
		return running, running, "the running kernel " + uname + " is from backports, which has no advisory data"
	}
	return running, r.newestKernel(running, uname, images), ""
}

// newestKernel returns the newest image of the same kind as running, or running itself.
func (r Release) newestKernel(running Package, uname string, images []Package) Package {
	newest := running
	for _, image := range images {
		if sameKindOfKernel(image, running, uname) && r.compare(image.Version, newest.Version) > 0 {
			newest = image
		}
	}
	return newest
}

// sameKindOfKernel reports whether image differs from the running kernel at most in its version.
func sameKindOfKernel(image, running Package, uname string) bool {
	deb := debImage.FindStringSubmatch(image.Name)
	if deb == nil {
		return image.Name == running.Name // all versions of an rpm have the same name
	}

	// The name of a deb includes the kernel's version, so only its flavor can be compared.
	imageFlavor, _ := pkgversion.Kernel(deb[1])
	runningFlavor, _ := pkgversion.Kernel(uname)
	return imageFlavor == runningFlavor
}

// imageMatchesUname reports whether an image has a kernel with this uname -r.
func imageMatchesUname(p Package, uname string) bool {
	if m := debImage.FindStringSubmatch(p.Name); m != nil {
		return m[1] == uname
	}

	// Red Hat: 5.14.0-427.el9.x86_64+rt is from kernel-rt, version 5.14.0-427.el9. The standard
	// kernel has no "+FLAVOR", and then matches an image of any name.
	version := withoutEpoch(p.Version)
	if archAndFlavor, ok := strings.CutPrefix(uname, version+"."); ok {
		_, flavor, _ := strings.Cut(archAndFlavor, "+")
		return strings.Contains(p.Name, flavor)
	}

	// SUSE: 5.14.21-150500.55.7-default is from kernel-default, version 5.14.21-150500.55.7.1.
	dash := strings.LastIndexByte(uname, '-')
	if dash <= 0 {
		return false
	}
	shortVersion, flavor := uname[:dash], uname[dash+1:]
	return strings.HasPrefix(p.Name, "kernel-"+flavor) && strings.HasPrefix(version, shortVersion+".")
}
