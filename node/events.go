package node

func (h quorumHalf) eventParts() []namedPart { return nil }
