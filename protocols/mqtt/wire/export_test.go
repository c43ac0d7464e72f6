package wire

// Unread returns the properties that Next has not visited.
func (p *Properties) Unread() []byte { return p.rest }
