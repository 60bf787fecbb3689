package fleet

// RecordingPolicyType is the definition type of recording policies.
const RecordingPolicyType = "RecordingPolicy"

// RecordingPolicy turns on session recording. It only adds to other policies and to a host's own settings.
type RecordingPolicy struct {
	All     bool          `json:"All,omitempty"`
	Labels  []LabelFilter `json:"Labels,omitempty"`  // a host must match all of these
	Without []LabelFilter `json:"Without,omitempty"` // and none of these

	Auditors []string `json:"Auditors"`         // age public keys
	Syslog   bool     `json:"Syslog,omitempty"` // hosts also send transcripts to their syslog
}
