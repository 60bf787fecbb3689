package inventory

import "time"

// Types is every type that a host may tell, besides those that its users make
// up ("Custom:"). Attributes of AWS's types have the names and meanings that AWS
// gives them; those that say nothing here are left out, and ours stand behind
// theirs.
var Types = []Type{
	typeOf[Instance]("AWS:InstanceInformation", "instance", "the host and its operating system; one row"),
	typeOf[System]("AWS:InstanceDetailedInformation", "system", "processors, memory and maker of the machine; one row"),
	typeOf[Application]("AWS:Application", "application", "installed packages: dpkg, rpm, apk"),
	typeOf[Network]("AWS:Network", "network", "network interfaces; one with several addresses has a row for each"),
	typeOf[Service]("AWS:Service", "service", "services of the operating system and how they are"),
	typeOf[File]("AWS:File", "file", "files that match the patterns of the host's inventory folder"),
	typeOf[PatchSummary]("AWS:PatchSummary", "patch_summary", "how many patches are installed, missing and failed; one row"),
	typeOf[Patch]("AWS:PatchCompliance", "patch", "patches and whether they are installed"),
	typeOf[PatchChange]("Fleet:PatchChange", "patch_change", "packages that patch installations changed in the last year"),
	typeOf[Kernel]("Fleet:Kernel", "kernel", "the kernel that runs and those that are installed"),
	typeOf[Disk]("Fleet:Disk", "disk", "disks of the machine"),
	typeOf[Mount]("Fleet:Mount", "mount", "mounted file systems that keep data, with their size and use"),
	typeOf[Port]("Fleet:Port", "port", "ports that something listens on, and what"),
	typeOf[User]("Fleet:User", "user", "accounts of this host"),
	typeOf[Certificate]("Fleet:Certificate", "certificate", "certificates that services use, with their end"),
	typeOf[Timer]("Fleet:Timer", "timer", "what runs by itself: cron and timers of systemd"),
	typeOf[SessionPolicy](SessionPolicyType, "session_policy", "the session policy of the running agent; one row"),
}

// Instance is AWS:InstanceInformation.
type Instance struct {
	AgentType       string    `help:"fleet"`
	AgentVersion    string    `help:"version of fleet on the host"`
	ComputerName    string    `help:"the host's own name for itself"`
	InstanceId      string    `help:"ID of the host in its fleet: mi-..."`
	IpAddress       string    `help:"address from which the host reaches others"`
	PlatformName    string    `help:"operating system: Debian GNU/Linux"`
	PlatformType    string    `help:"Linux, Windows or MacOS"`
	PlatformVersion string    `help:"version of the operating system: 13.2"`
	ResourceType    string    `help:"ManagedInstance"`
	PlatformId      string    `help:"the operating system in one word: debian, rhel, alpine"`
	Architecture    string    `help:"of the kernel: x86_64, aarch64"`
	TimeZone        string    `help:"Europe/Berlin"`
	StartTime       time.Time `help:"when the operating system was started"`
}

// System is AWS:InstanceDetailedInformation.
type System struct {
	CPUModel              string `help:"name of the processor"`
	CPUCores              Number `help:"cores in all"`
	CPUs                  Number `help:"processors that the system sees: cores times threads"`
	CPUSpeedMHz           Number `help:"greatest speed"`
	CPUSockets            Number `help:"processors that one can hold in the hand"`
	CPUHyperThreadEnabled string `help:"true if a core runs several threads"`
	Memory                Number `help:"bytes of memory"`
	Swap                  Number `help:"bytes of swap"`
	Vendor                string `help:"who made the machine"`
	Product               string `help:"what he calls it"`
	SerialNumber          string `help:"his number of it"`
	Virtualization        string `help:"kvm, vmware, docker, ...; none on bare metal"`
}

// Application is AWS:Application.
type Application struct {
	Name            string    `help:"name of the package"`
	ApplicationType string    `help:"section or group: admin, libs, web"`
	Publisher       string    `help:"who maintains the package"`
	Version         string    `help:"version without epoch and release"`
	Release         string    `help:"the distribution's own part of the version"`
	Epoch           string    `help:"comes before the version when two are compared; mostly empty"`
	InstalledTime   time.Time `help:"when this version was installed"`
	Architecture    string    `help:"amd64, x86_64, all, noarch"`
	URL             string    `help:"home page"`
	Summary         string    `help:"one line on what it is"`
	FullVersion     string    `help:"epoch:version-release, as the package manager writes and compares it"`
	Source          string    `help:"source package that it was built from"`
	Manager         string    `help:"dpkg, rpm or apk"`
}

// Network is AWS:Network.
type Network struct {
	Name       string `help:"name of the interface: eth0"`
	SubnetMask string `help:"of the IPv4 address"`
	Gateway    string `help:"router of the default route through this interface"`
	DHCPServer string `help:"who gave the address"`
	DNSServer  string `help:"name servers of the host, with commas"`
	MacAddress string `help:"hardware address"`
	IPV4       string `help:"IPv4 address"`
	IPV6       string `help:"IPv6 address"`
	State      string `help:"up or down"`
	MTU        Number `help:"greatest packet in bytes"`
}

// Service is AWS:Service.
type Service struct {
	Name        string `help:"name: ssh.service"`
	DisplayName string `help:"one line on what it is"`
	Status      string `help:"Running, Exited, Stopped, Failed, Starting or Stopping"`
	StartType   string `help:"Automatic, Manual or Disabled"`
}

// File is AWS:File.
type File struct {
	Name             string    `help:"name without the folder"`
	Size             Number    `help:"bytes"`
	ModificationTime time.Time `help:"when its content last changed"`
	InstalledDir     string    `help:"folder"`
	Path             string    `help:"folder and name"`
	Mode             string    `help:"permissions: 0644"`
	Owner            string    `help:"account that owns it"`
	OwnerGroup       string    `help:"group that owns it"`
	SHA256           string    `help:"digest of the content; empty for large files"`
}

// Kernel is Fleet:Kernel.
type Kernel struct {
	Release   string `help:"6.12.57+deb13-amd64, as uname -r says"`
	Running   Number `help:"1 for the one that runs"`
	Installed Number `help:"1 if its modules are on the disk"`
	Build     string `help:"when and how the running one was built, as uname -v says"`
	Arguments string `help:"command line that the running one was started with"`
}

// Disk is Fleet:Disk.
type Disk struct {
	Name         string `help:"sda, nvme0n1"`
	Size         Number `help:"bytes"`
	Model        string `help:"what its maker calls it"`
	SerialNumber string `help:"his number of it"`
	Rotates      Number `help:"1 for a hard disk, 0 for flash"`
	Removable    Number `help:"1 if it can be taken out"`
}

// Mount is Fleet:Mount.
type Mount struct {
	Path         string `help:"where it is mounted"`
	Device       string `help:"what is mounted"`
	FileSystem   string `help:"ext4, xfs, nfs4"`
	Options      string `help:"rw,noexec,..."`
	Size         Number `help:"bytes"`
	UsedPercent  Number `help:"how full it is, as df says"`
	InodePercent Number `help:"how many of its files it has, in percent"`
}

// Port is Fleet:Port.
type Port struct {
	Protocol string `help:"tcp or udp"`
	Address  string `help:"address that it listens on; 0.0.0.0 and :: are all"`
	Port     Number `help:"number"`
	Program  string `help:"program that listens"`
	Owner    string `help:"account that it runs as"`
	Service  string `help:"service that it belongs to"`
}

// User is Fleet:User.
type User struct {
	Name            string    `help:"name of the account"`
	UID             Number    `help:"number"`
	GID             Number    `help:"number of its group"`
	FullName        string    `help:"whose it is, as somebody wrote there"`
	Home            string    `help:"folder"`
	Shell           string    `help:"program that a login starts"`
	Groups          string    `help:"groups besides its own, with commas"`
	Password        string    `help:"set, locked or none; none lets everybody in"`
	PasswordChanged time.Time `help:"day of the last change"`
	Expires         time.Time `help:"day on which the account ends"`
}

// Certificate is Fleet:Certificate.
type Certificate struct {
	Path        string    `help:"file that holds it"`
	Subject     string    `help:"whom it names"`
	Names       string    `help:"host names and addresses that it is good for, with commas"`
	Issuer      string    `help:"who signed it"`
	NotBefore   time.Time `help:"first moment"`
	NotAfter    time.Time `help:"last moment: its expiry"`
	Key         string    `help:"RSA 2048, ECDSA P-256, Ed25519"`
	Fingerprint string    `help:"SHA-256 of the certificate"`
}

// Timer is Fleet:Timer.
type Timer struct {
	Name     string `help:"timer, or file and line of the crontab"`
	Manager  string `help:"cron or systemd"`
	Schedule string `help:"as it is written there"`
	Owner    string `help:"account that it runs as"`
	Command  string `help:"what runs: a command, or a unit of systemd"`
	Enabled  Number `help:"1 if it will run"`
}
