package kernel

// KV is a write to a data group's key-value state. A nil Value deletes the key.
type KV struct {
	Key, Value []byte
	// UpTo, unless 0, deletes the key only if the log index that wrote it is not higher. It is for
	// writes on the group's leader: an append does not carry it.
	UpTo uint64
}
