package entry

// ParameterPolicyLevel is the feature level from which voters enforce parameter policies.
const ParameterPolicyLevel uint32 = 7

// ExpireParameter deletes a parameter whose Expiration policy is due. It needs no signature of its own, because an
// operator has signed the policy, and Apply checks the entry against that.
type ExpireParameter struct {
	Stamp int64  `msgpack:"s"`
	Name  string `msgpack:"p"`
}

// Kind returns KindExpireParameter.
func (*ExpireParameter) Kind() Kind { return KindExpireParameter }

// Check validates the fields.
func (e *ExpireParameter) Check() error {
	if err := CheckDefinitionName(e.Name); err != nil {
		return err
	}
	return CheckStamp(e.Stamp)
}
