package listener

import (
	"encoding/asn1"
	"encoding/hex"
	"slices"
	"strings"
)

// attributeKeywords has the attribute types that RFC 2253, section 2.3, writes by name.
var attributeKeywords = map[string]string{
	"2.5.4.3":                    "CN",
	"2.5.4.6":                    "C",
	"2.5.4.7":                    "L",
	"2.5.4.8":                    "ST",
	"2.5.4.9":                    "STREET",
	"2.5.4.10":                   "O",
	"2.5.4.11":                   "OU",
	"0.9.2342.19200300.100.1.1":  "UID",
	"0.9.2342.19200300.100.1.25": "DC",
}

type nameAttribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// relativeNameSET is one component of a name. Package asn1 takes its tag from the suffix of the type's name.
type relativeNameSET []nameAttribute

// distinguishedName returns the text of a DER-encoded name by RFC 2253, or "" if it is malformed. The text matches
// Java's X500Principal, the form that Kafka's ACLs use. pkix.Name.String would reorder the components.
func distinguishedName(der []byte) string {
	var components []relativeNameSET
	if rest, err := asn1.Unmarshal(der, &components); err != nil || len(rest) > 0 {
		return ""
	}

	var texts []string
	for _, component := range slices.Backward(components) {
		var attributes []string
		for _, a := range component {
			attributes = append(attributes, a.String())
		}
		texts = append(texts, strings.Join(attributes, "+"))
	}
	return strings.Join(texts, ",")
}

// String returns TYPE=VALUE. The value of a type without a keyword is in hexadecimal (section 2.4).
func (a nameAttribute) String() string {
	keyword, known := attributeKeywords[a.Type.String()]
	if !known {
		return a.Type.String() + "=#" + hex.EncodeToString(a.Value.FullBytes)
	}

	var value string
	if _, err := asn1.Unmarshal(a.Value.FullBytes, &value); err != nil {
		return keyword + "=#" + hex.EncodeToString(a.Value.FullBytes)
	}
	return keyword + "=" + escapeAttribute(value)
}

// escapeAttribute escapes the special characters of a value, and the white space at its ends.
func escapeAttribute(value string) string {
	const space = " \r"
	first := len(value) - len(strings.TrimLeft(value, space))
	end := len(strings.TrimRight(value, space))

	var text strings.Builder
	for i, r := range value {
		if r == 0 {
			text.WriteString(`\00`)
			continue
		}
		if i < first || i >= end || strings.ContainsRune(`,=+<>#;"\`, r) {
			text.WriteByte('\\')
		}
		text.WriteRune(r)
	}
	return text.String()
}
