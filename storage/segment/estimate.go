package segment

import "encoding/binary"

// An attempt to compress takes tens of microseconds however small the block is, and a segment may have
// thousands of runs of encrypted or compressed payloads. looksRandom recognizes those in a fraction of
// that time. It uses only integers, because its result is part of the format.
const (
	// Entropy coding cannot remove a third of the bytes unless at least one in evenBytes pairs of bytes is equal.
	evenBytes = 45
	// Repetitions matter if at least one in fewRepeats positions begins a repeated word.
	fewRepeats = 8

	wordBytes = 8
	hashBits  = 11
	hashPrime = 0x9e3779b97f4a7c15
)

// looksRandom reports whether a sample of at most sampleBytes has evenly distributed bytes and few repetitions.
func looksRandom(sample []byte) bool {
	return equalPairs(sample)*evenBytes < len(sample)*(len(sample)-1) && repeats(sample)*fewRepeats < len(sample)
}

// equalPairs counts the ordered pairs of positions that have the same byte.
func equalPairs(sample []byte) (pairs int) {
	var counts [256]uint16
	for _, b := range sample {
		counts[b]++
	}
	for _, n := range counts {
		pairs += int(n) * (int(n) - 1)
	}
	return pairs
}

// repeats counts the positions at which a word begins that has occurred before. It may miss some.
func repeats(sample []byte) (n int) {
	var latest [1 << hashBits]uint16 // position of a word, by its hash
	for at := 1; at+wordBytes <= len(sample); at++ {
		word := binary.LittleEndian.Uint64(sample[at:])
		slot := &latest[word*hashPrime>>(64-hashBits)]
		if binary.LittleEndian.Uint64(sample[*slot:]) == word {
			n++
		}
		*slot = uint16(at)
	}
	return n
}
