package config

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
)

// off is the address that disables a listener.
const off = "off"

// Address is a listen address: host:port, or off.
type Address string

// Off reports whether the listener is disabled.
func (a Address) Off() bool { return a == off }

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Address) UnmarshalText(b []byte) error {
	addr := string(b)
	if addr != off {
		_, port, err := net.SplitHostPort(addr)
		if err != nil {
			return fmt.Errorf("%q is neither host:port nor off", addr)
		}
		if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
			return fmt.Errorf("%q has no valid port", addr)
		}
	}
	*a = Address(addr)
	return nil
}

// Networks is a list of IP networks. A plain address is a single-host network.
type Networks []netip.Prefix

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *Networks) UnmarshalText(b []byte) error {
	var all Networks
	for _, text := range split(string(b)) {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			ip, errIP := netip.ParseAddr(text)
			if errIP != nil {
				return fmt.Errorf("%q is not a network such as 10.0.0.0/8", text)
			}
			p = netip.PrefixFrom(ip, ip.BitLen())
		}
		all = append(all, p.Masked())
	}
	*n = all
	return nil
}

// MarshalText implements encoding.TextMarshaler.
func (n Networks) MarshalText() ([]byte, error) {
	texts := make([]string, len(n))
	for i, p := range n {
		texts[i] = p.String()
	}
	return []byte(strings.Join(texts, ",")), nil
}

// JSONObject is the text of a JSON object, which the configuration file may also give as a mapping.
type JSONObject string

// Bytes is a size in bytes. Its text form takes the units of Kubernetes and RabbitMQ:
// Gi and GiB are powers of 1024, G and GB powers of 1000, and likewise for K, M and T.
type Bytes int64

var byteUnits = []struct {
	name string
	size Bytes
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1}}

// sizeSyntax excludes "5m", which is a duration here and a thousandth in Kubernetes.
var sizeSyntax = regexp.MustCompile(`^(\d+ ?B?|\d+(\.\d+)? ?[kKMGT]i?B?)$`)

// UnmarshalText implements encoding.TextUnmarshaler.
func (b *Bytes) UnmarshalText(text []byte) error {
	n, err := humanize.ParseBytes(string(text))
	if err != nil || n > 1<<62 || !sizeSyntax.Match(text) {
		return fmt.Errorf("%q is not a size: use a number of bytes, or a value such as 64KiB, 2Gi or 2GB", text)
	}
	*b = Bytes(n)
	return nil
}

// MarshalText implements encoding.TextMarshaler.
func (b Bytes) MarshalText() ([]byte, error) {
	for _, u := range byteUnits {
		if b >= u.size && b%u.size == 0 && u.size > 1 {
			return []byte(strconv.FormatInt(int64(b/u.size), 10) + u.name), nil
		}
	}
	return []byte(strconv.FormatInt(int64(b), 10)), nil
}

// duration parses a duration with units or a whole number of seconds.
func duration(text string) (time.Duration, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && max(n, -n) <= int64(math.MaxInt64/time.Second) {
		return time.Duration(n) * time.Second, nil
	}
	d, err := kernel.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a duration: use a number of seconds, or a value such as 500ms, 1h30m or 7d", text)
	}
	return d, nil
}

// wholeSeconds rejects fractions of a second, which the protocols cannot express.
func wholeSeconds(p *problems, setting string, d time.Duration) {
	if d%time.Second != 0 {
		p.add(setting, "%v is not a whole number of seconds", d)
	}
}

// split splits a comma-separated list and drops empty elements.
func split(text string) []string {
	var out []string
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			out = append(out, part)
		}
	}
	return out
}

type textValue interface{ UnmarshalText([]byte) error }

// parse sets a field from its text.
func parse(f reflect.Value, text string) error {
	switch v := f.Addr().Interface().(type) {
	case textValue:
		return v.UnmarshalText([]byte(text))
	case *time.Duration:
		d, err := duration(text)
		if err != nil {
			return err
		}
		*v = d
	case *string:
		*v = text
	case *JSONObject:
		*v = JSONObject(text)
	case *[]string:
		*v = split(text)
	case *bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%q is neither true nor false", text)
		}
		*v = b
	case *int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%q is not a whole number", text)
		}
		*v = n
	default:
		panic("config: unsupported field type " + f.Type().String())
	}
	return nil
}

// format is the reverse of parse.
func format(f reflect.Value) string {
	switch v := f.Interface().(type) {
	case interface{ MarshalText() ([]byte, error) }:
		b, _ := v.MarshalText() // the types in this package never fail
		return string(b)
	case []string:
		return strings.Join(v, ",")
	default:
		return fmt.Sprint(v)
	}
}

// compare returns -1, 0 or 1 as the field's value is below, at or above bound.
func compare(f reflect.Value, bound string) int {
	b := reflect.New(f.Type()).Elem()
	if err := parse(b, bound); err != nil {
		panic("config: bound " + bound + ": " + err.Error())
	}
	return int(min(max(f.Int()-b.Int(), -1), 1))
}
