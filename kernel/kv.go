package kernel

// KV is a write to a data group's key-value state. A nil Value deletes the key.
type KV struct {
	Key, Value []byte
	// UpTo, unless 0, makes the deletion conditional: the key is deleted only if it was written at or before this log
	// index. Use UpTo with Leader.Put only. An append that is forwarded or delayed does not carry it in its Puts.
	UpTo uint64
}
