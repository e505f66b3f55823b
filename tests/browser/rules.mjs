// The cases on which the offline verifier and the program must agree.
//
// This asserts the page's verdicts on a table, adds random rules, and prints all cases with those
// verdicts. The system test `private_fields::page_rules` compares them with the program's. To fuzz
// the page's parser and evaluator, run that test with other values of TEST_SEED and TEST_COUNT.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

import { checkRules } from "../../src/business/verifier/rules/private-rules.js";
import { find, groupOf, isPrivate } from "../../src/business/verifier/rules/rulebook.js";
import { readRulebook } from "../../src/business/verifier/rules/rulebook.js";
import { localDate } from "../../src/business/verifier/rules/time.js";
import { fieldsIn, PartialRecord } from "../../src/business/verifier/rules/values.js";

const ROOT = new URL("../..", import.meta.url);
const read = (path) => readFileSync(new URL(path, ROOT), "utf8");
const toml = createRequire(new URL("target/servers/lint/", ROOT))("smol-toml");
const ZONES = read("src/business/verifier/rules/unpinned-zones.txt");
const seconds = (time) => Date.parse(time) / 1000;
const json = JSON.stringify;
const cases = [];

/** Returns a case with the page's groups and verdicts. `certain` hides all other fields. */
function judged(given) {
  const now = seconds("2027-06-06T23:30:00Z");
  const written = seconds("2027-06-01T09:00:00Z");
  const all = { key: "s/1", signers: ["a/x"], now, written, others: {}, ...given };
  const record = (text) => {
    if (!text) return null;
    return new PartialRecord(fieldsIn(text), all.certain ? new Set(all.certain) : null, written);
  };

  const rulebook = readRulebook(toml.parse(all.rulebook, { integersAsBigInt: true }), ZONES);
  const space = find(rulebook.spaces, all.key.split("/")[0]);
  const rules = checkRules(rulebook, space, {
    ...all,
    height: 0,
    record: (key, isAfter) =>
      record(key === all.key ? all[isAfter ? "new" : "old"] : all.others[key]),
    total: ({ name }, _, isAfter) => record(all.totals[name][Number(isAfter)]).get("total"),
  });
  const groups = space.fields.filter(isPrivate).map((field) => [field.name, groupOf(field)]);
  const results = rules.map(({ message, isMet }) => [message, isMet]);
  return { ...all, groups: Object.fromEntries(groups), results: Object.fromEntries(results) };
}

function add(given) {
  cases.push(judged(given));
  return cases.at(-1);
}

/** Asserts that exactly the rules whose messages begin like `broken` are not met. */
function expectBroken(given, ...broken) {
  for (const [message, isMet] of Object.entries(add(given).results)) {
    const index = broken.findIndex((start) => message.startsWith(start));
    assert.equal(isMet, index < 0, `${message}: ${given.new}`);
    if (index >= 0) broken.splice(index, 1);
  }
  assert.deepEqual(broken, []);
}

const SPACE = `edition = 2
time_zone = "Europe/London"
members = ["b"]
[spaces.s]
owner = "a"
`;

/** The rule uses the private field `n`, so that only readers check it. */
const withRule = (rule) => ({
  rulebook: `${SPACE}fields.n = { type = "decimal", readers = ["a"] }
    fields.next = { refers_to = "s" }
    rules.rule = ${json(`has(n) && (${rule}\n)`)}`,
  old: '{"n":1}',
  new: '{"n":2.50,"next":"2","text":"é😀x","rows":[{"b":1,"a":2},{"b":0.5}],"nil":null}',
  others: { "s/2": '{"n":5e2}' },
});

const MET = String.raw`
  0.1 + 0.2 == 0.3 && 5.0 == 5 && n * 2 == 5 && -n < .5
  1 + 2 * 3 - 4 == 3 && 7 / 2 == 3 && -7 % 2 == -1 && int(-2.9) == -2
  round(n, 0) == 3 && round(-n, 0) == -3 && round((2 / 3), 2) == 0.67 && round(1 / -0.8, 1) == -1.3
  next.n == 500 && get("s/3") == null && old.n == get(key).n && new["n"] == after(key).n
  new.lacking > 0 || true // an error is ignored if another operand decides
  !(new.lacking > 0 && false) && new.rows.exists(r, r.a == 2) && has(new.nil)
  new.rows.map(r, r.b).sum() == 1.5 && new.rows.map(r, has(r.a), r.a) == [2]
  new.rows[0].map(k, k) == ["a", "b"] && [1, 2].exists_one(n, n == 2) && "a" in new.rows[0]
  size(new.text) == 3 && new.text.substring(1, 2) == "😀" && "😀" > "ｚ" && 'a"//' == "a\"//"
  signed("a") && signed("a/x") && !signed("") && !signed("a/") && signers == ["a/x"]
  today == "2027-06-07" && date(now, "UTC0") == "2027-06-06" && date(next.written) == "2027-06-01"
  addDays("2028-02-28", 2) == "2028-03-01" && int("007") == 7 && string(2.0) == "2"
  timestamp("2027-06-07T01:30:00+02:00") == timestamp(now) && 1 != "1"
  timestamp(now) - written(key) > duration("5d") && int(timestamp("1969-12-31T23:59:59.5Z")) == -1`;
const BROKEN = `
  n > 2.5
  n
  new.lacking == null
  new.rows.all(r, r.a == 2)
  n / 2 == 1.25
  round(1 / 0, 2) != 0
  1 < "2"
  get("s/3").n != 0
  (next).n == 500
  new.rows[2] != 0
  timestamp("2027-02-" + "30") != null
  addDays("9999-12-31", 1) != ""
  signed("b")`;
const TEN = "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]";
const NOT_CHECKED = String.raw`
  new != old
  size(new) == 5
  9223372036854775807 + 1 > 0 || true
  new.text.matches("x$") || true
  {"a": 1}.a == 1
  r"\" == '''\\'''
  0x10 == 16
  [old].all(new, n == 1)
  signed("${"ab".repeat(32)}")
  ${TEN}.all(a, ${TEN}.all(b, ${TEN}.all(c, ${TEN}.all(d, ${TEN}.all(e, true)))))`;
for (const [rules, isMet] of [
  [MET, true],
  [BROKEN, false],
  [NOT_CHECKED, null],
]) {
  for (const rule of rules.trim().split("\n")) {
    assert.equal(add(withRule(rule)).results.rule, isMet, rule);
  }
}

assert.equal(add({ ...withRule("!has(new.text)"), certain: ["n"] }).results.rule, null);
assert.equal(add({ ...withRule('!signed("b")'), signers: [] }).results.rule, null);
const known = withRule("true");
for (const rulebook of [`${known.rulebook}\nlater = 1`, known.rulebook.replace("= 2", "= 3")]) {
  assert.deepEqual(Object.values(judged({ ...known, rulebook }).results), [null, null]);
}

// A pin decides the rule of the zone, and whether a formula takes an absent field for a null one.
const inTokyo = withRule('date(timestamp("2027-06-06T20:00:00Z")) == "2027-06-07"');
assert.equal(add(inTokyo).results.rule, false);
inTokyo.rulebook += '\n[pinned]\ntime_zone = "JST-9"';
assert.equal(add(inTokyo).results.rule, true);

for (const computed of ["n + (fee == null ? 0 : fee)", "n + (has(fee) ? fee : 0)"]) {
  const rulebook = `${SPACE}fields.n = { type = "integer", readers = ["a"] }
    fields.fee = { type = "integer", readers = ["a"], optional = true }
    fields.total = { type = "integer", computed = "${computed}" }
    [pinned]
    absent_is_null = true`;
  for (const fee of ["", ',"fee":null']) {
    expectBroken({ rulebook, new: `{"n":1,"total":1${fee}}` });
    expectBroken({ rulebook, new: `{"n":1,"total":2${fee}}` }, "total must equal");
  }
}

// Each type accepts its first value, and the program must agree on all values of the other types.
const document = { name: "a", size: 1, sha256: "0".repeat(64) };
const TYPES = {
  'type = "text"': ["x", "\0"],
  'type = "integer"': [5, "5"],
  'type = "decimal"': [0.125, null],
  'type = "decimal", places = 1, optional = true': [0.5, 0.25],
  'type = "boolean", fixed = true': [true, false],
  'type = "date"': ["2028-02-29", "2027-02-29"],
  'type = "time"': ["2027-01-31T13:00:00.5+01:00", "2027-01-31T13:00:00+16:00"],
  'type = "member"': ["b", "c"],
  'one_of = ["@", "\\""]': ["@", undefined],
  'type = "document", erasable = true': [document, { ...document, id: "0".repeat(32) }],
  'lines = { a = "integer", b = { type = "text", optional = true } }': [
    [{ a: 1 }, { a: 1, b: null }],
    [{ a: 1, c: 1 }],
  ],
};
for (const [type, [valid, invalid]] of Object.entries(TYPES)) {
  const rulebook = `${SPACE}fields.x = { ${type}, readers = ["b", "a"] }`;
  for (const x of Object.values(TYPES).flat()) {
    const { results } = add({ rulebook, old: json({ x: valid }), new: json({ x }) });
    const verdicts = Object.values(results);
    assert.ok(!verdicts.includes(null), `${type}: ${json(x)}`);
    if (x === valid || x === invalid) assert.equal(verdicts.includes(false), x === invalid, type);
  }
}

const ORDERS = `${SPACE}fields.order.refers_to = "orders"
  REST
  [spaces.orders]
  owner = "a"
  fields.payer = { type = "member", fixed = true }
  fields.holder = "member"
  fields.price = { type = "integer", readers = ["payer", "holder", "b"] }`;
for (const [rest, group] of [
  ["", "b"],
  ['fields.payer = "member"', "b"],
  ['writers = ["order.payer", "order.holder"]', "b,payer"],
  ['fields.client = { type = "member", computed = "order.payer" }', "b,client"],
]) {
  const fields = `fields.y = { type = "integer", computed = "x + 1", optional = true }
    fields.x = { type = "integer", computed = "order.price" }
    fields.z = { type = "integer", computed = "x", public = true }\n${rest}`;
  const given = { rulebook: ORDERS.replace("REST", fields), others: { "orders/1": '{"price":7}' } };
  const old = '{"order":"1","x":5,"z":5}';
  expectBroken({ ...given, new: '{"order":"1","x":7,"y":8,"z":6}' }, "z must equal");
  expectBroken({ ...given, old, new: old });
  assert.deepEqual(cases.at(-1).groups, { x: group, y: group });
}

const total = (...values) => values.map((value) => json({ total: value }));
const items = [{ ref: "1", description: "Cable", quantity: 533.333, unit: "m", rate: 18.75 }];
const order = { payer: "mason", payee: "sparks", retention_percent: 3, items, sum: 9999.99 };
const project = {
  rulebook: read("examples/construction/rulebook.toml"),
  others: { "orders/E1": json(order), "applications/E1/2": '{"order":"E1","gross":9000}' },
  totals: { certified: total(7777.77, 9000), retained: total(233.33, 270), varied: total(0, 0) },
};
const figures = { gross: 9000, increase: 1222.23, retention: 36.67, net_due: 1185.56 };
const certificate = (changed) => ({
  ...project,
  key: "certificates/E1/2",
  new: json({ application: "E1/2", order: "E1", ...figures, ...changed }),
});
const omitted = { ...project.totals, varied: total(-1000, -1000) };
expectBroken(certificate());
expectBroken(certificate({ retention: 36.66 }), "retention must equal", "net_due must equal");
expectBroken(certificate({ gross: 8999.99 }), "increase must equal", "after five days");
expectBroken({ ...certificate(), totals: omitted }, "no more is certified");
expectBroken({ ...certificate({ status: "paid" }), old: certificate().new, totals: omitted });
expectBroken({ ...project, key: "orders/E1", new: json(order) });
expectBroken({ ...project, key: "orders/E1", new: json({ ...order, sum: 1e4 }) }, "sum must equal");
expectBroken({ ...project, key: "defects/2027/1", new: json({ photos: [{ photo: document }] }) });
const variation = json({ order: "E1", description: "Omit", amount: -1000 });
expectBroken({ ...project, key: "variations/E1/1", new: variation, totals: omitted }, "no more");

let state = Number(process.env.TEST_SEED ?? 1);
function pick(choices) {
  state = (state * 48271) % 2147483647;
  return choices[state % choices.length];
}

const LEAVES = String.raw`0 1 2 -3 0.5 1.005 1e3 4611686018427387904 n old.n next.n now null true
  false "" "a" "12" "s/2" "2027-03-28" key new.text new.rows new.rows[0] new.lacking [] [1,2.5]
  written(key) duration("1h") today`.split(/\s+/);
const FORMS = String.raw`(_+_) _-_ _*_ (_/_) _%_ (_==_) _!=_ (_<_) _>=_ (_||_) _&&_ !(_) -(_)
  (_?_:_) ((_)in(_)) [_,_] _[_] size(_) int(_) string(_) round(_,_) round(_/_,2) [_,_].sum()
  (_).sum() (_).b has((_).a) _.all(v,v==_) _.exists(v,_) _.map(v,_) _.filter(v,v>_) _.contains(_)
  _.startsWith(_) _.substring(_) timestamp(_) date(_) addDays(_,_) signed(_)`.split(/\s+/);
const random = (depth) =>
  depth === 0 ? pick(LEAVES) : pick(FORMS).replace(/_/g, () => random(pick([0, depth - 1])));
const count = process.env.TEST_COUNT ?? (process.env.TEST_LONG === "1" ? 20_000 : 500);
for (let index = 0; index < count; index++) {
  // The first form is met exactly if the expression has a value.
  const ending = pick(["!= [[]]", `== ${random(1)}`, `< ${random(0)}`, "== true"]);
  add({ ...withRule(`(${random(pick([1, 1, 2, 3]))}) ${ending}`), isRandom: true });
}

// For each zone with summer time, both must find the same dates around the changes of the clocks.
for (const zone of new Set(ZONES.match(/^\S+,M\S+/gm))) {
  const days = ["03-14", "03-28", "04-04", "09-05", "10-03", "10-31", "11-07"];
  const hours = Array.from({ length: 48 }, (_, hour) => 3600 * (hour - 24));
  const times = days.flatMap((day) => hours.map((hour) => seconds(`2027-${day}`) + hour));
  const dates = times.map((time) => localDate(time, zone));
  const rule = withRule(`new.times.map(t, date(t, "${zone}")) == new.dates`);
  expectBroken({ ...rule, new: json({ n: 1, times, dates }) });
}

console.log(json(cases));
