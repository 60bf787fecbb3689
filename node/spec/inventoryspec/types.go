package inventoryspec

import "time"

// Types lists the built-in inventory types; users can add "Custom:" types. AWS types keep
// AWS's attribute names and meanings. Attributes that do not apply are omitted, and fleet's
// own come last.
var Types = []Type{
	typeOf[Instance]("AWS:InstanceInformation", "instance", "the host and its operating system; one row"),
	typeOf[System]("AWS:InstanceDetailedInformation", "system", "processors, memory and hardware vendor; one row"),
	typeOf[Application]("AWS:Application", "application", "installed packages and applications"),
	typeOf[Network]("AWS:Network", "network", "network interfaces; one row per address"),
	typeOf[Service]("AWS:Service", "service", "system services and their status; other systemd units if they have failed"),
	typeOf[File]("AWS:File", "file", "files that match the patterns in the host's inventory directory"),
	typeOf[PatchSummary]("AWS:PatchSummary", "patch_summary", "counts of installed, missing and failed patches; one row"),
	typeOf[Patch]("AWS:PatchCompliance", "patch", "patches and whether they are installed"),
	typeOf[PatchChange]("Fleet:PatchChange", "patch_change", "packages that patch installations changed in the last year"),
	typeOf[Kernel]("Fleet:Kernel", "kernel", "running and installed kernels"),
	typeOf[Disk]("Fleet:Disk", "disk", "disks"),
	typeOf[Mount]("Fleet:Mount", "mount", "persistent file systems, with size and usage"),
	typeOf[Port]("Fleet:Port", "port", "listening ports and their programs"),
	typeOf[User]("Fleet:User", "user", "user accounts"),
	typeOf[Certificate]("Fleet:Certificate", "certificate", "service certificates and their expiry"),
	typeOf[Timer]("Fleet:Timer", "timer", "cron jobs and systemd timers"),
	typeOf[Association](AssociationType, "association", "the result of each association that the host keeps"),
	typeOf[SessionPolicy](SessionPolicyType, "session_policy", "the session policy of the running agent; one row"),
	typeOf[WindowsUpdate](WindowsUpdateType, "windows_update", "installed Windows updates"),
	typeOf[Repository](RepositoryType, "repository", "enabled package repositories"),
	typeOf[Replaced](ReplacedType, "replaced", "replaced packages that processes still run"),
	typeOf[ScapSummary](ScapSummaryType, "scap_summary", "the last hardening scan of each profile"),
	typeOf[ScapResult](ScapResultType, "scap_result", "the result of each rule in those scans"),
	typeOf[Component](ComponentType, "component", "software packages from fleet package put"),
	typeOf[FilePattern](FilePatternType, "file_pattern", "the patterns that select the rows of the table file"),
}

// WindowsUpdateType is reported by Windows hosts only.
const WindowsUpdateType = "AWS:WindowsUpdate"

// Instance is a row of the inventory type AWS:InstanceInformation.
type Instance struct {
	AgentType       string    `help:"fleet"`
	AgentVersion    string    `help:"version of fleet on the host"`
	ComputerName    string    `help:"hostname"`
	InstanceId      string    `help:"host ID: mi-..."`
	IpAddress       string    `help:"source address of outgoing connections"`
	PlatformName    string    `help:"operating system: Debian GNU/Linux"`
	PlatformType    string    `help:"Linux, Windows or MacOS"`
	PlatformVersion string    `help:"version of the operating system: 13.2"`
	ResourceType    string    `help:"ManagedInstance"`
	PlatformId      string    `help:"operating system ID: debian, rhel, alpine"`
	Architecture    string    `help:"kernel architecture: x86_64, aarch64"`
	TimeZone        string    `help:"Europe/Berlin"`
	StartTime       time.Time `help:"boot time"`
}

// System is a row of the inventory type AWS:InstanceDetailedInformation.
type System struct {
	CPUModel              string `help:"processor model"`
	CPUCores              Number `help:"total number of cores"`
	CPUs                  Number `help:"logical processors: cores times threads"`
	CPUSpeedMHz           Number `help:"maximum clock speed"`
	CPUSockets            Number `help:"number of physical processors"`
	CPUHyperThreadEnabled string `help:"true if a core runs several threads"`
	Memory                Number `help:"bytes of memory"`
	Swap                  Number `help:"bytes of swap"`
	Vendor                string `help:"hardware vendor"`
	Product               string `help:"product name"`
	SerialNumber          string `help:"serial number"`
	Virtualization        string `help:"kvm, vmware, docker, ...; none on bare metal"`
}

// Application is a row of the inventory type AWS:Application.
type Application struct {
	Name            string    `help:"package name"`
	ApplicationType string    `help:"section or group: admin, libs, web"`
	Publisher       string    `help:"package maintainer"`
	Version         string    `help:"version without epoch and release"`
	Release         string    `help:"distribution-specific part of the version"`
	Epoch           string    `help:"takes precedence over the version in comparisons; usually empty"`
	InstalledTime   time.Time `help:"when this version was installed"`
	Architecture    string    `help:"amd64, x86_64, all, noarch"`
	URL             string    `help:"home page"`
	Summary         string    `help:"one-line description"`
	FullVersion     string    `help:"epoch:version-release, as the package manager writes and compares it"`
	Source          string    `help:"source package that it was built from"`
	Manager         string    `help:"dpkg, rpm, apk or snap; windows; app or pkg on macOS"`
	SourceVersion   string    `help:"version of the source package" trailing:"true"`
	BuiltUsing      string    `help:"for a signed kernel or boot loader, the source of its code" trailing:"true"`
	Module          string    `help:"module stream: nodejs:20" trailing:"true"`
}

// Network is a row of the inventory type AWS:Network.
type Network struct {
	Name       string `help:"interface name: eth0"`
	SubnetMask string `help:"IPv4 subnet mask"`
	Gateway    string `help:"default gateway on this interface"`
	DHCPServer string `help:"DHCP server that assigned the address"`
	DNSServer  string `help:"the host's name servers, comma-separated"`
	MacAddress string `help:"hardware address"`
	IPV4       string `help:"IPv4 address"`
	IPV6       string `help:"IPv6 address"`
	State      string `help:"up or down"`
	MTU        Number `help:"maximum packet size in bytes"`
}

// Service is a row of the inventory type AWS:Service.
type Service struct {
	Name        string `help:"name: ssh.service"`
	DisplayName string `help:"one-line description"`
	Status      string `help:"Running, Exited, Stopped, Failed, Starting, Stopping or Paused"`
	StartType   string `help:"Automatic, Manual or Disabled"`
	Restarts    Number `help:"automatic restarts by systemd; empty once it has run for 10 minutes" trailing:"true"`
}

// WindowsUpdate is a row of the inventory type AWS:WindowsUpdate.
type WindowsUpdate struct {
	HotFixId      string    `help:"Knowledge Base article: KB5034439"`
	Description   string    `help:"kind of update: Update, Security Update"`
	InstalledTime time.Time `help:"date of the installation"`
	InstalledBy   string    `help:"account that installed it"`
}

// File is a row of the inventory type AWS:File.
type File struct {
	Name             string    `help:"file name without the directory"`
	Size             Number    `help:"bytes"`
	ModificationTime time.Time `help:"when its content last changed"`
	InstalledDir     string    `help:"directory"`
	Path             string    `help:"full path"`
	Mode             string    `help:"permissions: 0644"`
	Owner            string    `help:"account that owns it"`
	OwnerGroup       string    `help:"group that owns it"`
	SHA256           string    `help:"checksum of the content; empty for large files"`
}

// FilePatternType tells a file that does not exist from one that the host does not look for.
const FilePatternType = "Fleet:FilePattern"

// FilePattern is a row of the inventory type Fleet:FilePattern.
type FilePattern struct {
	Pattern string `help:"a line of the file \"files\" in the host's inventory directory: /etc/nginx/**/*.conf"`
}

// Kernel is a row of the inventory type Fleet:Kernel.
type Kernel struct {
	Release   string `help:"6.12.57+deb13-amd64, as in uname -r"`
	Running   Number `help:"1 for the running kernel"`
	Installed Number `help:"1 if its modules are on disk"`
	Build     string `help:"build information of the running kernel, as in uname -v"`
	Arguments string `help:"command line of the running kernel"`
}

// Disk is a row of the inventory type Fleet:Disk.
type Disk struct {
	Name         string `help:"sda, nvme0n1"`
	Size         Number `help:"bytes"`
	Model        string `help:"model name"`
	SerialNumber string `help:"serial number"`
	Rotates      Number `help:"1 for a hard disk, 0 for flash"`
	Removable    Number `help:"1 if it is removable"`
}

// Mount is a row of the inventory type Fleet:Mount.
type Mount struct {
	Path         string `help:"mount point"`
	Device       string `help:"mounted device"`
	FileSystem   string `help:"ext4, xfs, nfs4"`
	Options      string `help:"rw,noexec,..."`
	Size         Number `help:"bytes"`
	UsedPercent  Number `help:"percentage of space used, as in df"`
	InodePercent Number `help:"percentage of inodes used"`
}

// Port is a row of the inventory type Fleet:Port.
type Port struct {
	Protocol string `help:"tcp or udp"`
	Address  string `help:"listen address; 0.0.0.0 and :: mean all addresses"`
	Port     Number `help:"port number"`
	Program  string `help:"listening program"`
	Owner    string `help:"account that it runs as"`
	Service  string `help:"service that it belongs to"`
}

// User is a row of the inventory type Fleet:User.
type User struct {
	Name            string    `help:"user name"`
	UID             Number    `help:"user ID"`
	GID             Number    `help:"primary group ID"`
	FullName        string    `help:"full name (GECOS field)"`
	Home            string    `help:"home directory"`
	Shell           string    `help:"login shell"`
	Groups          string    `help:"supplementary groups, comma-separated"`
	Password        string    `help:"set, locked or none; none allows login without a password"`
	PasswordChanged time.Time `help:"date of the last password change"`
	Expires         time.Time `help:"account expiry date"`
}

// Certificate is a row of the inventory type Fleet:Certificate.
type Certificate struct {
	Path        string    `help:"certificate file"`
	Subject     string    `help:"subject name"`
	Names       string    `help:"host names and addresses that it is valid for, comma-separated"`
	Issuer      string    `help:"issuer name"`
	NotBefore   time.Time `help:"start of the validity period"`
	NotAfter    time.Time `help:"expiry time"`
	Key         string    `help:"RSA 2048, ECDSA P-256, Ed25519"`
	Fingerprint string    `help:"SHA-256 of the certificate"`
}

// Timer is a row of the inventory type Fleet:Timer.
type Timer struct {
	Name     string `help:"timer name, or crontab file and line"`
	Manager  string `help:"cron or systemd"`
	Schedule string `help:"schedule as written in the crontab or timer"`
	Owner    string `help:"account that it runs as"`
	Command  string `help:"command or systemd unit that it runs"`
	Enabled  Number `help:"1 if it will run"`
}
