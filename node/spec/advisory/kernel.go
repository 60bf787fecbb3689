package advisory

// A host can have several kernels, and only the running one exposes it. The other packages that
// are built with a kernel, such as its headers, do not contain the vulnerable code.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
)

var (
	debKernelSource = lazyregexp.New(`^linux($|-)`)
	debOtherSource  = lazyregexp.New(`^linux-(firmware|base$|atm|ftpd|show)`)
	debImage        = lazyregexp.New(`^linux-image-(?:unsigned-)?([0-9].*?)(?:-unsigned)?$`)
	debianBuild     = lazyregexp.New(` Debian (\S+) \(`)

	// rpm keeps several versions of these packages. It has only one of kernel-headers and the like,
	// which vendors list and update like any package.
	rpmKernel = lazyregexp.New(`^kernel(-(rt|64k|debug|default|azure|kvmsmall|preempt|zfcpdump|uki-virt|core|modules|extra|base|optional|internal|devel|source|syms))*$`)
	rpmImage  = lazyregexp.New(`^kernel(-(rt|64k|debug|default|azure|kvmsmall|preempt|core|base))*$`)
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

// IsKernel reports whether a package counts only through RunningKernel.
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

// RunningKernel finds the package of the kernel with the given uname -r and uname -v among a host's
// images. newest is the newest installed version of that package, or else running. If the kernel
// cannot be assessed, problem says why.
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
	flavour, _ := pkgversion.Kernel(uname)
	for _, p := range images {
		// The name of a deb includes the kernel's version, so only its flavor can be compared.
		same := p.Name == running.Name
		if m := debImage.FindStringSubmatch(p.Name); m != nil {
			other, _ := pkgversion.Kernel(m[1])
			same = other == flavour
		}
		if same && r.compare(p.Version, newest.Version) > 0 {
			newest = p
		}
	}
	return newest
}

// imageMatchesUname reports whether an image has a kernel with this uname -r.
func imageMatchesUname(p Package, uname string) bool {
	if m := debImage.FindStringSubmatch(p.Name); m != nil {
		return m[1] == uname
	}

	version := withoutEpoch(p.Version)
	if architecture, ok := strings.CutPrefix(uname, version+"."); ok { // 5.14.0-427.13.1.el9_4.x86_64+rt
		_, flavour, _ := strings.Cut(architecture, "+")
		return strings.Contains(p.Name, flavour)
	}

	// SUSE: 5.14.21-150500.55.7-default is from kernel-default, version 5.14.21-150500.55.7.1.
	dash := strings.LastIndexByte(uname, '-')
	if dash <= 0 {
		return false
	}
	shortVersion, flavor := uname[:dash], uname[dash+1:]
	return strings.HasPrefix(p.Name, "kernel-"+flavor) && strings.HasPrefix(version, shortVersion+".")
}
