package entry

// ExpireParameter deletes a parameter whose Expiration policy is due. An operator has signed the
// policy, and Apply checks the entry against that.
type ExpireParameter struct {
	Stamp int64  `msgpack:"s"`
	Name  string `msgpack:"p"`

	// Removal has the voters' word that the time has come, because the leader alone chooses Stamp.
	// It is required from Level8, and absent before.
	Removal *DerivedEffect `msgpack:"r,omitempty"`
}

// Kind returns KindExpireParameter.
func (*ExpireParameter) Kind() Kind { return KindExpireParameter }

// Check validates the fields.
func (e *ExpireParameter) Check() error {
	if err := CheckDefinitionName(e.Name); err != nil {
		return err
	}
	if e.Removal != nil {
		if _, err := e.Removal.Attestation.Parse(e.Removal.Request); err != nil {
			return err
		}
	}
	return CheckStamp(e.Stamp)
}
