package fieldtable

// Normalize changes an encoded table in place, at every depth, to the encodings that RabbitMQ delivers. The values stay
// the same.
//
// py-amqp writes a 64-bit integer with the tag 'L', on which the clients for Go, Java, Ruby and PHP fail. It becomes 'l'.
// A true boolean becomes 1, the only value that some clients read as true.
func Normalize(content []byte) { normalize(WalkTable(content), 1) }

func normalize(w Walk, depth int) {
	for rest := w.Rest(); depth <= MaxDepth && w.Next(); rest = w.Rest() {
		switch w.Tag {
		case 'L':
			valueStart := len(rest) - len(w.Rest()) - len(w.Value)
			rest[valueStart-1] = 'l'
		case 't':
			w.Value[0] = min(w.Value[0], 1)
		case 'F':
			normalize(WalkTable(w.Value), depth+1)
		case 'A':
			normalize(WalkArray(w.Value), depth+1)
		}
	}
}
