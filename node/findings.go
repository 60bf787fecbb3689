package node

func (h quorumHalf) findingParts() []namedPart { return nil }
