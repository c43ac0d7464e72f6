package listener

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"

	"github.com/pires/go-proxyproto"
)

// Proxy reads the PROXY protocol, version 1 or 2, at the beginning of
// connections from trusted addresses
// (haproxy.org/download/3.0/doc/proxy-protocol.txt). TLVs of version 2 are
// skipped.
type Proxy struct {
	// Trusted lists the networks of the proxies. Connections from other addresses are
	// closed if Required is set and treated as direct clients otherwise.
	Trusted []netip.Prefix
	// Required closes connections without a header.
	Required bool
}

// Bounds of a header in bytes.
const (
	maxProxyV1   = 107  // section 2.1
	maxProxyBody = 4096 // of version 2, TLVs included
	proxyV2Head  = 16
)

const (
	proxyV1Start = "PROXY "
	proxyV2Start = "\r\n\r\n\x00\r\nQUIT\n"
)

var (
	errNoProxy    = errors.New("no header")
	errBadProxy   = errors.New("malformed header")
	errNotTrusted = errors.New("not from a trusted network")
)

// read reads the PROXY header and applies its addresses to c.
func (p *Proxy) read(c *conn) error {
	if !trusts(p.Trusted, c.TCPConn.RemoteAddr()) {
		return nil // the handshaker has closed it if a header is required
	}

	head, version, err := proxyStart(c.TCPConn)
	if err != nil {
		return err
	}

	var from, to netip.AddrPort
	switch version {
	case 1:
		from, to, err = proxyV1(c.TCPConn, head)
	case 2:
		from, to, err = proxyV2(c.TCPConn, head)
	default:
		if p.Required {
			return errNoProxy
		}
		c.head = head
		return nil
	}
	if err != nil {
		return err
	}

	if from.Addr().IsLoopback() && !isLoopback(c.TCPConn.RemoteAddr()) {
		return nil // a remote proxy's loopback client must not get local privileges
	}
	if from.IsValid() {
		c.remote, c.local = net.TCPAddrFromAddrPort(from), net.TCPAddrFromAddrPort(to)
	}
	return nil
}

func isLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

func trusts(networks []netip.Prefix, addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return false
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	for _, n := range networks {
		if n.Contains(ip) {
			return true
		}
	}
	return false
}

// proxyStart reads just enough to determine whether a header follows and its version (0 =
// none). It never reads past the signature and does not wait for more bytes once they
// cannot match.
func proxyStart(r io.Reader) (head []byte, version int, err error) {
	head = make([]byte, 0, proxyV2Head)
	for {
		want := len(proxyV1Start)
		if len(head) > 0 && head[0] == proxyV2Start[0] {
			want = len(proxyV2Start)
		}
		n, err := r.Read(head[len(head):want])
		head = head[:len(head)+n]

		switch {
		case string(head) == proxyV1Start:
			return head, 1, nil
		case string(head) == proxyV2Start:
			return head, 2, nil
		case n > 0 && !strings.HasPrefix(proxyV1Start, string(head)) && !strings.HasPrefix(proxyV2Start, string(head)):
			return head, 0, nil
		case err != nil:
			return head, 0, err
		}
	}
}

// proxyV1 reads the rest of a line such as "PROXY TCP4 1.2.3.4 5.6.7.8 1 2\r\n". It reads
// byte by byte so as not to consume application data.
func proxyV1(r io.Reader, line []byte) (from, to netip.AddrPort, err error) {
	for !bytes.HasSuffix(line, []byte("\r\n")) {
		if len(line) == maxProxyV1 {
			return from, to, fmt.Errorf("%w: line longer than %d bytes", errBadProxy, maxProxyV1)
		}
		var b [1]byte
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return from, to, err
		}
		line = append(line, b[0])
	}
	return parseProxy(line)
}

// proxyV2 reads the rest of a binary header (section 2.2): after the signature
// version and command, family and transport, length, addresses, TLVs.
func proxyV2(r io.Reader, head []byte) (from, to netip.AddrPort, err error) {
	head = head[:proxyV2Head]
	if _, err := io.ReadFull(r, head[len(proxyV2Start):]); err != nil {
		return from, to, err
	}

	size := int(binary.BigEndian.Uint16(head[14:]))
	if version, command := head[12]>>4, head[12]&15; version != 2 || command > 1 || size > maxProxyBody {
		return from, to, fmt.Errorf("%w: version %d, command %d, %d bytes", errBadProxy, version, command, size)
	}

	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return from, to, err
	}

	// The addresses of LOCAL connections and of non-TCP transports must be ignored.
	transport := proxyproto.AddressFamilyAndProtocol(head[13])
	if proxyproto.ProtocolVersionAndCommand(head[12]).IsLocal() ||
		(transport != proxyproto.TCPv4 && transport != proxyproto.TCPv6) {
		return from, to, nil
	}
	return parseProxy(append(head, body...))
}

// parseProxy returns the TCP addresses in a complete header, if it has any. Callers
// frame the header first, because the library reads ahead and rejects a version 1
// line that arrives in pieces.
func parseProxy(raw []byte) (from, to netip.AddrPort, err error) {
	h, err := proxyproto.Read(bufio.NewReaderSize(bytes.NewReader(raw), len(raw)))
	if err != nil {
		return from, to, fmt.Errorf("%w: %w", errBadProxy, err)
	}
	if source, target, ok := h.TCPAddrs(); ok {
		from = netip.AddrPortFrom(source.AddrPort().Addr().Unmap(), uint16(source.Port))
		to = netip.AddrPortFrom(target.AddrPort().Addr().Unmap(), uint16(target.Port))
	}
	return from, to, nil
}
