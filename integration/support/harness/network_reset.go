package harness

import encoding "encoding/binary" // the package has a variable named binary

const (
	protocolTCP = 6
	headerBytes = 20 // of IPv4 and of TCP, without options

	flagSYN = 0x02
	flagRST = 0x04
	flagACK = 0x10
)

// resetFor returns the IPv4 packet with which a firewall rejects a TCP segment (RFC 9293, 3.10.7.1). It
// returns nil for other packets, and for a reset.
func resetFor(ip []byte) []byte {
	tcp := ip[int(ip[0]&0x0f)*4:]
	if ip[9] != protocolTCP || len(tcp) < headerBytes || tcp[13]&flagRST != 0 {
		return nil
	}

	reply := make([]byte, 2*headerBytes)
	reply[0] = 0x45 // version 4, without options
	encoding.BigEndian.PutUint16(reply[2:], uint16(len(reply)))
	reply[8] = 64 // time to live
	reply[9] = protocolTCP
	copy(reply[12:16], ip[16:20])
	copy(reply[16:20], ip[12:16])
	encoding.BigEndian.PutUint16(reply[10:], checksum(0, reply[:headerBytes]))

	reset := reply[headerBytes:]
	copy(reset[0:2], tcp[2:4])
	copy(reset[2:4], tcp[0:2])
	reset[12] = headerBytes / 4 << 4
	reset[13] = flagRST
	if tcp[13]&flagACK != 0 {
		copy(reset[4:8], tcp[8:12])
	} else { // a SYN, which has no data
		encoding.BigEndian.PutUint32(reset[8:], encoding.BigEndian.Uint32(tcp[4:])+1)
		reset[13] |= flagACK
	}

	// The sum covers the protocol, the length and the addresses, which directly precede the segment.
	encoding.BigEndian.PutUint16(reset[16:], checksum(protocolTCP+headerBytes, reply[12:]))
	return reply
}

// opensConnection reports whether an IPv4 packet is part of a TCP handshake.
func opensConnection(ip []byte) bool {
	tcp := ip[int(ip[0]&0x0f)*4:]
	return ip[9] == protocolTCP && len(tcp) >= headerBytes && tcp[13]&flagSYN != 0
}

// checksum returns the Internet checksum (RFC 1071) of sum and of an even number of bytes.
func checksum(sum uint32, b []byte) uint16 {
	for ; len(b) > 0; b = b[2:] {
		sum += uint32(encoding.BigEndian.Uint16(b))
	}
	for sum > 0xffff {
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
