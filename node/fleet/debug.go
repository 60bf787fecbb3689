package fleet

// This file has the types with which an agent reports on its process and disk usage.

// LogLevel is a log level currently in effect.
type LogLevel struct {
	Component string  `json:"Component,omitempty"` // "" is the default for components without their own level
	Level     string  `json:"Level"`               // debug, info, warn or error
	Until     Instant `json:"Until,omitempty"`     // when the configured level is restored; 0 means when the agent exits
}

// SetLogLevelRequest changes what the agent logs.
type SetLogLevelRequest struct {
	Component string  `json:"Component,omitempty"` // "" means all components
	Level     string  `json:"Level"`               // debug, info, warn or error; "" restores the configured level
	Seconds   float64 `json:"Seconds,omitempty"`   // 0 means until the agent exits
}

// LogLevels lists the log levels currently in effect.
type LogLevels struct {
	Levels []LogLevel `json:"Levels"`
}

// RuntimeFacts are runtime statistics of the agent process.
type RuntimeFacts struct {
	Version    string  `json:"Version"`
	Go         string  `json:"Go"`
	Platform   string  `json:"Platform"`
	PID        int     `json:"Pid"`
	Started    Instant `json:"Started"`
	Goroutines int     `json:"Goroutines"`
	CPUs       int     `json:"Cpus"`
	HeapBytes  uint64  `json:"HeapBytes"` // heap in use
	SysBytes   uint64  `json:"SysBytes"`  // memory obtained from the OS
	GCs        uint32  `json:"Gcs"`
	OpenFiles  int     `json:"OpenFiles"` // negative if unknown
}

// DiskState is the disk usage of a host's data.
type DiskState struct {
	Budget  int64       `json:"Budget"` // limit for all Parts together, in bytes
	Used    int64       `json:"Used"`   // bytes used by all Parts
	Parts   []DiskPart  `json:"Parts,omitempty"`
	Free    int64       `json:"Free"` // free bytes on the file system; Free and Total are 0 if unknown
	Total   int64       `json:"Total"`
	Dropped DiskDropped `json:"Dropped"`
}

// DiskPart is the disk usage of one category of data.
type DiskPart struct {
	Name  string `json:"Name"`
	Bytes int64  `json:"Bytes"`
}

// DiskDropped counts the data evicted to free space since the agent started.
type DiskDropped struct {
	Number int64   `json:"Number"`
	Bytes  int64   `json:"Bytes"`
	Last   Instant `json:"Last,omitempty"`
}
