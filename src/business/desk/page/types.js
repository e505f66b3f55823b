// @ts-check
// The JSON types of the desk's API, as `src/business/desk/api` defines them.

/** @typedef {Record<string, unknown>} Values Fields by name. Numbers are strings of digits. */
/**
 * @typedef {object} Problem
 * @property {string} code
 * @property {string} message
 * @property {string} [space]
 * @property {string} [key]
 * @property {string} [field]
 * @property {string} [computed_value]
 * @property {number} [line] The line of `field` that is at fault, which the form works out.
 * @property {string[]} [partners]
 */
/** @typedef {{company: string, has_provider: boolean}} Status */
/**
 * @typedef {object} Me
 * @property {string} name
 * @property {string} person
 * @property {string} company
 * @property {string} signer
 * @property {string} [csrf_token]
 * @property {string} [sign_out_url]
 * @property {{chain: string, height: number, problem?: string}} ledger
 */
/** @typedef {{id: string, browser: string, used: string, is_current: boolean}} Session */
/**
 * @typedef {object} Email
 * @property {boolean} is_available
 * @property {string[]} domains
 * @property {string} [address]
 * @property {number} interval_minutes
 * @property {number} reminder_hours
 * @property {string} [problem]
 */
/**
 * @typedef {object} Rulebook
 * @property {string} [title]
 * @property {string} [time_zone]
 * @property {string[]} members
 * @property {boolean} has_partners
 * @property {boolean} [has_full_proofs]
 * @property {Record<string, string>} [labels]
 * @property {Space[]} spaces
 */
/**
 * @typedef {object} Action
 * @property {string} name
 * @property {string} label
 * @property {string} space Where it writes.
 * @property {boolean} is_creation
 * @property {boolean} is_task
 * @property {string[]} asks
 * @property {Values} sets
 * @property {string} [reference]
 */
/** @typedef {{due?: string, due_date?: string}} Deadline */
/** @typedef {{value: string, unit?: string}} Amount */
/**
 * @typedef {object} Total A total, a formula over totals, or one of their cells.
 * @property {string} name
 * @property {string} [label]
 * @property {string} [unit]
 * @property {number} [places]
 * @property {string} [source] The space whose records it adds up, unless it is a formula.
 * @property {string} [formula]
 * @property {boolean} has_months
 */
/**
 * @typedef {object} Space
 * @property {string} name
 * @property {string} [description]
 * @property {string} [label]
 * @property {string} prefix
 * @property {string[]} columns
 * @property {string[]} sums
 * @property {string} [amount]
 * @property {Total[]} totals
 * @property {{space: string, field: string}[]} related
 * @property {Action[]} actions
 * @property {string} [write_obstacle]
 * @property {boolean} is_forgettable
 * @property {string[]} erasable_fields
 * @property {string} [erase_obstacle]
 * @property {string} [key_template]
 * @property {string[]} key_fields
 * @property {"changeable" | "append-only" | "once"} mode
 * @property {boolean} is_confidential
 * @property {Field[]} fields
 * @property {{message: string, expression: string}[]} rules
 * @property {boolean} has_hidden_fields
 * @property {boolean} may_write
 * @property {boolean} is_writer
 * @property {number} approvers
 */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {"text" | "integer" | "decimal" | "boolean" | "date" | "time" | "choice" | "member"
 *   | "reference" | "document" | "lines"} type
 * @property {string} [description]
 * @property {boolean} is_optional
 * @property {boolean} is_fixed
 * @property {boolean} [is_multiline]
 * @property {string} [label]
 * @property {Record<string, string>} [choice_labels]
 * @property {string} [unit]
 * @property {number} [places]
 * @property {string[]} [choices]
 * @property {string} [refers_to]
 * @property {Field[]} [lines]
 * @property {string[]} readers
 * @property {"computed" | "constant" | "today" | "next"} [derivation]
 * @property {string} [default_value]
 */
/** @typedef {{name: string, person?: string, person_name?: string}} Signer */
/** @typedef {{name: string, reason: string}} HiddenField */
/** @typedef {{name: string, size: number | string, sha256: string, at?: string}} Attachment */
/**
 * @typedef {object} Row One version of a record.
 * @property {string} key
 * @property {"present" | "absent" | "forgotten" | "unreadable" | "closed" | "withheld"} state
 * @property {Values} [fields]
 * @property {string} [text]
 * @property {number} [version]
 * @property {string} [time]
 * @property {Signer[]} signers
 * @property {HiddenField[]} hidden_fields
 * @property {number} [height]
 * @property {(Deadline & {name: string, obstacle?: string})[]} [actions]
 * @property {string} [breach]
 * @property {Dispute} [dispute]
 * @property {{name: string, value?: string}[]} [totals]
 * @property {number} [erasures]
 * @property {string[]} [erased_documents]
 */
/** @typedef {{approvals_missing: number, other_companies: string[], notes: string[]}} Erased */
/**
 * @typedef {object} Dispute The details of a breach.
 * @property {number} [version]
 * @property {Signer[]} signers
 * @property {string} [time]
 * @property {Values} [fields]
 */
/** @typedef {{reason: string, message: string, key?: string}} Gap */
/** @typedef {Record<string, {known?: string, lacks?: string, key?: string}>} Sums */
/** @typedef {{value?: string, known_count: number, known_totals: Sums}} Group */
/**
 * @typedef {object} Rows A partial list. It is complete if it has no gaps.
 * @property {Gap[]} gaps
 * @property {Row[]} known_records
 * @property {number} known_count
 * @property {Sums} known_totals
 * @property {Group[]} known_groups
 * @property {number} known_groups_count
 */
/** @typedef {{versions: Row[], next?: number, is_closed?: boolean}} History */
/**
 * @typedef {object} Change
 * @property {"put" | "set" | "delete"} action
 * @property {string} space
 * @property {string} [key]
 * @property {string[]} [keys]
 * @property {number} [version]
 * @property {Values} [fields]
 * @property {string} [text]
 * @property {Values} [expected]
 * @property {number} [erasures]
 */
/** @typedef {{is_accepted: boolean, problem?: Problem, keys: string[], filled?: Values[]}} Trial */
/** @typedef {"draft" | "open" | "executed" | "rejected" | "expired"} State */
/** @typedef {"executed" | "rejected" | "withdrawn" | "erased" | "expired"} Ending */
/** @typedef {{id: string, state: State, approvals_missing: number}} Decided */
/**
 * @typedef {object} AgreementSummary
 * @property {string} id
 * @property {State} state
 * @property {string} [title]
 * @property {Signer} proposer
 * @property {string} proposed
 * @property {string} deadline
 * @property {string[]} spaces
 * @property {string[]} summary
 * @property {string[]} parties
 * @property {Amount} [amount]
 * @property {string} [obstacle]
 * @property {string[]} waiting_for
 * @property {boolean} may_decide
 * @property {string[]} approved_by
 */
/** @typedef {{kind: string, title: string, details: string[], command: string}} Task */
/**
 * @typedef {object} InboxItem
 * @property {string} id
 * @property {string} title
 * @property {string} [space]
 * @property {string} [key]
 * @property {string} [action]
 * @property {string} [proposal]
 * @property {string[]} parties
 * @property {Amount} [amount]
 * @property {string} [due]
 * @property {string} [due_date]
 * @property {string} [obstacle]
 * @property {boolean} [may_act]
 */
/**
 * @typedef {object} Inbox
 * @property {InboxItem[]} items
 * @property {number} items_left_out
 * @property {AgreementSummary[]} agreements
 * @property {AgreementSummary[]} sent
 * @property {import("./inbox.js").Ended[]} ended
 * @property {import("./closing.js").Closing[]} closings
 * @property {Task[]} tasks
 * @property {string[]} problems
 */
/**
 * @typedef {object} Term
 * @property {"put" | "set" | "delete"} action
 * @property {string} [space]
 * @property {string[]} keys
 * @property {Values} [fields]
 * @property {string} [text]
 * @property {Values} [expected]
 * @property {Values} [old]
 * @property {HiddenField[]} [old_hidden_fields]
 * @property {HiddenField[]} hidden_fields
 */
/**
 * @typedef {object} Agreement
 * @property {string} id
 * @property {State} state
 * @property {Ending} [ending]
 * @property {string} [title]
 * @property {Signer} proposer
 * @property {string} proposed
 * @property {string} deadline
 * @property {{name: string, accepted_by?: Signer}[]} parties
 * @property {Signer} [closed_by]
 * @property {{line: string, present_values: string[], count: number}[]} summary
 * @property {Term[]} terms
 * @property {string[]} conditions
 * @property {(Attachment & {index: number})[]} documents
 * @property {string} digest
 * @property {number} approvers
 * @property {string[]} approved_by
 * @property {boolean} may_decide
 * @property {boolean} may_reject
 * @property {string} [obstacle]
 * @property {number} [records_changed]
 * @property {string[]} lapsed_approvals
 */
/**
 * @typedef {object} Import
 * @property {number} rows
 * @property {number} created
 * @property {number} replaced
 * @property {number} unchanged
 * @property {number} kept
 * @property {number} skipped
 * @property {{line?: number, cell?: string, key?: string, field?: string, message: string,
 *   may_be_subtotal: boolean, new_after?: string}[]} problems
 * @property {{changes: Change[], parties: string[]}} [agreement]
 * @property {string[]} notes
 * @property {{field: string, records: number}[]} removals
 * @property {{company: string, fields: string[], records: number}[]} new_readers
 * @property {{line: number, key: string, verdict: string, version?: number, fields?: Values}[]}
 *   sample
 * @property {string} digest
 */
/** @typedef {{changes: {kind: string, space?: string}[], cursor: string}} Feed */

export {};
