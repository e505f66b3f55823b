// @ts-check
// Defines the characters that a reader cannot see, or cannot tell from an ordinary space. The other
// clients use the same set.

/** Characters that fonts draw as a blank, although Unicode counts them as symbols or marks. */
const BLANKS = String.raw`\u{16fe4}\u2800\ufffc\u{1d159}`;

/** Matches and captures each invisible character. It is global, so use `search` and not `test`. */
export const INVISIBLE = new RegExp(
  String.raw`((?! )[${BLANKS}\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}])`,
  "gu",
);
