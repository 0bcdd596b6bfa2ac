package declare

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// fold returns one text for all strings that a common collation treats as equal. It ignores letter case,
// accents, width, invisible characters and trailing blanks, as the Unicode Collation Algorithm does at its
// first level.
//
// The general_ci collations of MySQL and MariaDB differ from that in two ways, so they need a second spelling,
// which general selects: ß equals s rather than ss, and all characters beyond U+FFFF are equal.
func fold(text string, general bool) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return strings.TrimRight(strings.ToLower(text), " ")
	}
	if general {
		text = strings.Map(func(r rune) rune {
			switch {
			case r == 'ß':
				return 's'
			case r > 0xFFFF:
				return utf8.RuneError
			}
			return r
		}, text)
	}
	var b strings.Builder
	text = strings.ReplaceAll(norm.NFKD.String(text), "\u0345", "") // an accent, but case folding makes it the letter iota
	for _, r := range norm.NFKD.String(cases.Fold().String(text)) {
		switch base, has := baseLetters[r]; {
		case has:
			b.WriteString(base)
		case unicode.IsSpace(r):
			b.WriteByte(' ')
		case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf, unicode.Cc):
		case unicode.IsDigit(r):
			b.WriteByte(digitValue(r))
		case r >= 'ァ' && r <= 'ヶ':
			b.WriteRune(largeKana(r - 'ァ' + 'ぁ'))
		default:
			b.WriteRune(largeKana(r))
		}
	}
	return strings.TrimRight(b.String(), " ")
}

// baseLetters has the letters that collate as other letters, but have no Unicode decomposition into them.
var baseLetters = map[rune]string{
	'æ': "ae", 'œ': "oe", 'ø': "o", 'đ': "d", 'ð': "d", 'ł': "l", 'ħ': "h", 'ı': "i", 'ȸ': "db", 'ȹ': "qp", 'ƍ': "zw", 'ƾ': "ts", 'ỻ': "ll", 'ґ': "г",
	'·': "", 'ـ': "", // the dot of the Catalan ŀ, and the Arabic elongation
}

// digitValue returns the ASCII form of a decimal digit. Unicode encodes the digits of each script in order, and
// some scripts next to each other.
func digitValue(r rune) byte {
	zero := r
	for unicode.IsDigit(zero - 1) {
		zero--
	}
	return '0' + byte((r-zero)%10)
}

// largeKana maps a small hiragana to its usual form, which follows it in Unicode.
func largeKana(r rune) rune {
	switch {
	case strings.ContainsRune("ぁぃぅぇぉっゃゅょゎ", r):
		return r + 1
	case r == 'ゕ':
		return 'か'
	case r == 'ゖ':
		return 'け'
	}
	return r
}
