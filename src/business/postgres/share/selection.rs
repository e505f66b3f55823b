//! Finds the tables that the operator has chosen, and maintains the publications of `share`.
//!
//! `share` has two publications, which list their tables one by one. The main one publishes all
//! changes. The other publishes only insertions and truncations, for the tables whose updates
//! PostgreSQL would reject if they were published (see `table`). A publication that the operator
//! manages is only read.
//!
//! Invariants:
//! - A statement that changes a publication names at most one table, and gives up after the
//!   session's short lock timeout if that table is locked. It therefore cannot cause a deadlock.
//!   Enforced by `publish`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use consortium_tables::TABLES_EVER_MAX;
use tokio_postgres::error::SqlState;

use super::super::Halt;
use super::Choice;
use super::allowlist::{Allowlist, Candidate, Hold};
use super::catalog::{Attribute, Definition};
use super::entry::Origin;
use super::naming::can_name;
use super::restriction::{Arguments, Binding, Bindings, flaw};
use super::source::{COMPARE_AGAIN, SourceSession};
use super::table::{Flaw, MONEY_SCALE, SourceColumn, Table, published};
use crate::statements::{Statements, Values};

/// How often the tables are looked up if a migration renames one of them in the meantime.
const LOOKUPS_MAX: usize = 10;

/// The chosen tables at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) tables: Vec<Table>,
    /// The entries of `--tables` that match no table.
    pub(super) missing: Vec<String>,
    /// The entries of `--schema` that match no schema.
    pub(super) missing_schemas: Vec<String>,
    /// The number of decimal places that `money` has in this database.
    pub(super) money_scale: usize,
    /// The publication whose changes are streamed, and our publication for insertions.
    main: Option<Publication>,
    inserts: Option<Publication>,
    /// The restrictions of an audience, including those of tables that are not selected at present.
    pub(super) bindings: Bindings,
    /// The bindings from which these were derived.
    earlier: Bindings,
    /// The rows and columns that the earlier bindings did not select. See [`Earlier::Proposed`].
    pub(super) additions: Vec<String>,
    /// Why the arguments that restrict a table could not be bound to it, by the table's OID.
    unbound: BTreeMap<u32, Unbound>,
}

/// The tables that a choice has matched.
struct Found {
    /// The OID for each entry of `--tables`.
    named: Vec<Option<u32>>,
    definitions: Vec<Definition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Unbound {
    flaw: Flaw,
    /// Whether these arguments were valid until a migration.
    was_valid: bool,
    /// The columns and the dependencies before the last attempt, unless that was the first.
    tried_with: Option<(Vec<Attribute>, Option<String>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Publication {
    /// The transaction that last altered the publication's options.
    version: String,
    /// Whether it publishes every kind of change, and no generated columns.
    is_complete: bool,
    has_all_tables: bool,
    /// Whether the changes of partitions appear as changes of the partitioned table.
    is_via_root: bool,
    /// The names of its schemas, by the OID of their entry.
    schemas: BTreeMap<u32, String>,
    /// Its entries, by the OID of their table.
    entries: BTreeMap<u32, Entry>,
    /// The restrictions that are stored in its comment.
    bindings: Bindings,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    /// A table gets a new entry when it is added again, or when its filter or columns change.
    oid: u32,
    target: String,
    has_filter: bool,
    columns: Option<Vec<i16>>,
}

/// The earlier bindings of `--where` and `--columns`, which the current arguments are checked
/// against.
#[derive(Clone, Copy)]
pub(super) enum Earlier<'a> {
    /// The bindings that are stored in the publication.
    Stored,
    /// These bindings, which the arguments may widen. Nothing may be shared until the operator has
    /// confirmed the additions. With the other variants, a table that would be widened has a flaw.
    Proposed(&'a Bindings),
    /// The bindings of the last selection.
    Selection(&'a Selection),
}

impl<'a> Earlier<'a> {
    fn selection(self) -> Option<&'a Selection> {
        match self {
            Self::Selection(selection) => Some(selection),
            Self::Stored | Self::Proposed(_) => None,
        }
    }
}

impl Selection {
    pub(super) async fn read(
        source: &SourceSession,
        choice: &Choice,
        earlier: Earlier<'_>,
        allowlist: &RefCell<Allowlist>,
    ) -> Result<Self, Halt> {
        for _ in 0..LOOKUPS_MAX {
            let mut selection = Self::default();
            if let Some(found) = selection.find(source, choice).await? {
                selection
                    .add_tables(source, choice, found, earlier, allowlist)
                    .await?;
                return Ok(selection);
            }
        }
        Err(Halt::passing("the selected tables are being renamed"))
    }

    /// Reads the publications and the chosen tables. Returns `None` if one of the tables was
    /// renamed or moved in the meantime.
    async fn find(
        &mut self,
        source: &SourceSession,
        choice: &Choice,
    ) -> Result<Option<Found>, Halt> {
        self.main = Publication::read(source, source.publication_of(choice)).await?;

        let (names, mut schemas, mut has_all, mut is_via_root) = match choice {
            Choice::Own {
                tables,
                schemas,
                has_all_tables,
                ..
            } => (&tables[..], schemas.clone(), *has_all_tables, true),
            Choice::Publication(_) => (&[][..], Vec::new(), false, true),
        };
        let (named, path) = self.resolve(source, names, &schemas).await?;
        let mut listed: Vec<u32> = named.iter().flatten().copied().collect();
        if let Choice::Publication(name) = choice {
            let main = self.main.as_ref().filter(|main| main.is_complete);
            let main = main.ok_or_else(|| unusable(name))?;
            listed.extend(main.entries.keys());
            schemas.extend(main.schemas.values().cloned());
            has_all = main.has_all_tables;
            is_via_root = main.is_via_root;
        } else {
            self.inserts = Publication::read(source, &source.inserts_publication()).await?;
        }

        let client = &source.client;
        let select = include_str!("selection.sql");
        let values: Values<'_> = &[&listed, &schemas, &has_all, &is_via_root];
        let rows = client.rows(select, values).await?;
        let oids: Vec<u32> = rows.iter().map(|row| row.get(0)).collect();
        let definitions = source.catalog.definitions(client, &oids).await?;

        for definition in &definitions {
            let stands_for_parent = !is_via_root && definition.ancestors.len() > 1;
            let is_chosen = has_all
                || stands_for_parent
                || listed.contains(&definition.oid)
                || schemas.contains(&definition.schema);
            let is_renamed = names.iter().zip(&named).any(|(name, oid)| {
                *oid == Some(definition.oid) && !can_name(name, &path, definition)
            });
            if !is_chosen || is_renamed {
                return Ok(None);
            }
        }
        Ok(Some(Found { named, definitions }))
    }

    /// Adds the tables that were found, each with its restriction.
    async fn add_tables(
        &mut self,
        source: &SourceSession,
        choice: &Choice,
        found: Found,
        earlier: Earlier<'_>,
        allowlist: &RefCell<Allowlist>,
    ) -> Result<(), Halt> {
        let Found { named, definitions } = found;
        let kinds = definitions
            .iter()
            .flat_map(|definition| &definition.columns);
        let kinds = kinds.map(|column| column.kind).collect();
        let types = source.catalog.types(&source.client, kinds).await?;

        let names = choice.selectors();
        let restriction = match choice {
            Choice::Own { restriction, .. } => restriction.as_ref(),
            Choice::Publication(_) => None,
        };
        let known = match earlier {
            Earlier::Stored => self.main.as_ref().map(|main| &main.bindings),
            Earlier::Proposed(bindings) => Some(bindings),
            Earlier::Selection(last) => Some(&last.bindings),
        };
        self.earlier = known.cloned().unwrap_or_default();
        self.bindings = self.earlier.clone();
        if self.bindings.len() > TABLES_EVER_MAX {
            let is_selected = |oid| definitions.iter().any(|definition| definition.oid == oid);
            self.bindings.retain(|oid, _| is_selected(*oid));
        }

        for definition in definitions {
            let selectors = names.iter().zip(&named);
            let selectors = selectors.filter(|(_, oid)| **oid == Some(definition.oid));
            let selectors: Vec<&String> = selectors.map(|(name, _)| name).collect();
            if let Some(restriction) = restriction {
                let arguments = match self.bindings.get(&definition.oid) {
                    Some(stored) if restriction.is_stored => stored.arguments.clone(),
                    Some(_) | None => restriction.arguments(names, &selectors),
                };
                self.bind(source, &definition, arguments, earlier).await?;
            }

            let binding = restriction.and(self.bindings.get(&definition.oid));
            let candidate = self.candidate(&definition, choice, binding, selectors.last().copied());
            let holds = allowlist.borrow_mut().judge(&candidate);

            let columns = published(&definition, self.column_list(definition.oid));
            let columns = columns.map(|column| SourceColumn::new(column, &types, self.money_scale));
            let columns = columns.collect();
            let unbound = self.unbound.get(&definition.oid);
            let mut table =
                Table::new(definition, columns, binding.cloned(), holds, source.version);
            table.flaw = unbound.map(|unbound| unbound.flaw.clone()).or(table.flaw);
            self.complete(&mut table, choice);
            self.tables.push(table);
        }

        for (name, oid) in names.iter().zip(named) {
            let mut tables = self.tables.iter_mut();
            match tables.find(|table| Some(table.definition.oid) == oid) {
                Some(table) => table.selector = Some(name.clone()),
                None => self.missing.push(name.clone()),
            }
        }
        Ok(())
    }

    /// Describes how the operator has selected the table `definition`.
    fn candidate<'a>(
        &'a self,
        definition: &'a Definition,
        choice: &Choice,
        binding: Option<&'a Binding>,
        selector: Option<&'a String>,
    ) -> Candidate<'a> {
        let oid = definition.oid;
        let list = binding.and_then(|binding| binding.numbers.as_deref());
        let list = list.or(self.column_list(oid));

        // If `--columns` is removed, the columns that it hid are among the confirmed additions.
        let earlier = self.earlier.get(&oid);
        let was_listed = earlier.is_some_and(|binding| binding.numbers.is_some());

        let publication = choice.publication().and(self.main.as_ref());
        Candidate {
            definition,
            columns: published(definition, list).collect(),
            selector,
            is_in_publication: publication.is_some_and(|main| main.entries.contains_key(&oid)),
            are_columns_listed: list.is_some() || was_listed && publication.is_none(),
        }
    }

    /// Returns the tables and columns that are held back.
    pub(super) fn holds(&self) -> impl Iterator<Item = &Hold> {
        self.tables.iter().flat_map(|table| &table.holds)
    }

    /// Binds `arguments` to the table, or records why that is impossible.
    async fn bind(
        &mut self,
        source: &SourceSession,
        definition: &Definition,
        arguments: Arguments,
        earlier: Earlier<'_>,
    ) -> Result<(), Halt> {
        let oid = definition.oid;

        // Each failure adds a line to the server's log, so try again only after a migration.
        let mut tried_with = None;
        if let Some(last) = earlier.selection()
            && let Some(unbound) = last.unbound.get(&oid)
        {
            let conditions = arguments.conditions.join(" ");
            let columns = &definition.columns;
            let dependencies = source
                .catalog
                .dependencies(&source.client, &conditions, columns);
            tried_with = Some((columns.clone(), dependencies.await?));
            if unbound.tried_with == tried_with {
                self.unbound.insert(oid, unbound.clone());
                return Ok(());
            }
        }

        let may_widen = matches!(earlier, Earlier::Proposed(_));
        let why = match self
            .try_bind(source, definition, &arguments, may_widen)
            .await
        {
            Err(Halt::Stop(what, next)) => flaw(format!("{what}. {next}")),
            outcome => return outcome,
        };

        if let Some(binding) = self.bindings.get_mut(&oid) {
            binding.record_names(definition);
        }
        let same = self
            .bindings
            .get(&oid)
            .filter(|binding| binding.arguments == arguments);
        let unbound = Unbound {
            flaw: same
                .and_then(|binding| binding.flaw(definition))
                .unwrap_or(why),
            was_valid: same.is_some(),
            tried_with,
        };
        self.unbound.insert(oid, unbound);
        Ok(())
    }

    async fn try_bind(
        &mut self,
        source: &SourceSession,
        definition: &Definition,
        arguments: &Arguments,
        may_widen: bool,
    ) -> Result<(), Halt> {
        let oid = definition.oid;
        let name = definition.full_name();
        let stored = self.bindings.get(&oid);
        let others = self.bindings.iter().filter(|(other, _)| **other != oid);
        let mut replaced = others
            .map(|(_, binding)| binding)
            .filter(|binding| binding.names.contains(&name));
        let predecessor = replaced.clone().next();
        let new = Binding::of(source, definition, arguments.clone(), stored, predecessor).await?;

        let mut additions = Vec::new();
        if let Some(stored) = stored {
            additions = stored.additions(source, definition, new.as_ref()).await?;
        }
        if replaced.any(|old| !new.as_ref().is_some_and(|new| old.carries_over(new))) {
            let columns = published(
                definition,
                new.as_ref().and_then(|new| new.numbers.as_deref()),
            );
            additions.push(format!(
                "{}, with the columns {} (it replaces a table that had other options, or in which \
                 they had another meaning)",
                arguments.rows(),
                Vec::from_iter(columns.map(|column| &column.name[..])).join(", ")
            ));
        }

        if !additions.is_empty() && !may_widen {
            return Err(Halt::stop(
                format!("its readers would also get {}", additions.join(", and ")),
                "Restart share, and correct --where and --columns or confirm this",
            ));
        }

        let target = &definition.root().name;
        self.additions.extend(
            additions
                .iter()
                .map(|addition| format!("{target}: {addition}")),
        );
        self.bindings.remove(&oid);
        for other in self.bindings.values_mut() {
            other.names.retain(|former| *former != name);
        }
        self.bindings.extend(new.map(|binding| (oid, binding)));
        Ok(())
    }

    /// Returns whether the arguments have been checked against an earlier binding of this table.
    pub(super) fn was_bound(&self, origin: &Origin) -> bool {
        let name = (origin.schema.clone(), origin.name.clone());
        let is_same = |table: &Table| {
            table.definition.full_name() == name || table.definition.oid == origin.oid
        };
        // A stored binding may lack its names, so its OID is tried too.
        let table = self.tables.iter().find(|table| is_same(table));
        self.earlier
            .contains_key(&table.map_or(origin.oid, |table| table.definition.oid))
            || self
                .earlier
                .values()
                .any(|binding| binding.names.contains(&name))
    }

    /// Stores the bindings in our publication, if that exists and has other ones.
    pub(super) async fn store_bindings(&self, source: &SourceSession) -> Result<(), Halt> {
        let statement = source.storing(&self.bindings);
        if let Some(main) = &self.main
            && source.storing(&main.bindings) != statement
        {
            source.client.batch_execute(&statement).await?;
        }
        Ok(())
    }

    pub(super) fn table(&self, oid: u32) -> Option<&Table> {
        self.tables.iter().find(|table| table.definition.oid == oid)
    }

    /// Returns whether the flaw of `table` is that a new `--where` or `--columns` does not fit it.
    pub(super) fn is_unbound(&self, table: &Table) -> bool {
        let unbound = self.unbound.get(&table.definition.oid);
        unbound.is_some_and(|unbound| !unbound.was_valid)
    }

    /// Resolves table names to OIDs, and reads whatever else depends on the role's own settings.
    /// Also returns the schemas of the role's search path.
    async fn resolve(
        &mut self,
        source: &SourceSession,
        names: &[String],
        schemas: &[String],
    ) -> Result<(Vec<Option<u32>>, Vec<String>), Halt> {
        let begin = "BEGIN; SET LOCAL search_path TO DEFAULT; SET LOCAL lc_monetary TO DEFAULT";
        let ask = "SELECT pg_catalog.scale(0::pg_catalog.money::pg_catalog.numeric), \
            ARRAY(SELECT pg_catalog.to_regclass(name)::pg_catalog.oid \
                FROM pg_catalog.unnest($1) WITH ORDINALITY u(name, place) ORDER BY place), \
            ARRAY(SELECT pg_catalog.unnest($2) \
                EXCEPT SELECT nspname::pg_catalog.text FROM pg_catalog.pg_namespace ORDER BY 1), \
            pg_catalog.current_schemas(true)::pg_catalog.text[]";

        source.client.batch_execute(begin).await?;
        let row = source.client.row(ask, &[&names, &schemas]).await;
        source.client.batch_execute("COMMIT").await?;

        let row = row?;
        self.money_scale = row.get::<_, i32>(0).try_into().unwrap_or(MONEY_SCALE);
        self.missing_schemas = row.get(2);
        Ok((row.get(1), row.get(3)))
    }

    /// Adds to `table` what depends on the publication.
    fn complete(&self, table: &mut Table, choice: &Choice) {
        let definition = &table.definition;
        if let Choice::Publication(_) = choice
            && let Some(main) = &self.main
        {
            table.membership = Some(main.membership(definition));
            let entry = main.entries.get(&definition.oid);
            // PostgreSQL ignores the row filter of a table whose whole schema is published.
            let applies = !main
                .schemas
                .values()
                .any(|schema| *schema == definition.schema);
            table.filter = entry
                .filter(|entry| entry.has_filter && applies)
                .map(|entry| entry.oid);
        } else if let Some(own) = self.publication_for(table)
            && let Some(entry) = own.entries.get(&definition.oid)
        {
            let binding = table
                .binding
                .as_ref()
                .map(|binding| binding.mark(definition));
            let binding = binding.unwrap_or_default();
            table.membership = Some(format!("{} {}{binding}", own.version, entry.oid));
        } else if !definition.is_owned {
            table.flaw.get_or_insert(Flaw {
                what: "the role of share does not own it, and so cannot publish it".into(),
                next: "make the role a member of the table's owner, or use --publication".into(),
            });
        }

        if self.money_scale != MONEY_SCALE
            && table.columns.iter().any(|column| column.kind == "money[]")
        {
            table.flaw.get_or_insert(Flaw {
                what: "it has an array of money in a currency without two decimal places".into(),
                next: "use --publication with a column list that omits that column".into(),
            });
        }
    }

    /// Returns the one of our publications that should contain `table`.
    fn publication_for(&self, table: &Table) -> Option<&Publication> {
        if table.streams_updates {
            self.main.as_ref()
        } else {
            self.inserts.as_ref()
        }
    }

    /// Returns the publication's column list for the table `oid`.
    pub(super) fn column_list(&self, oid: u32) -> Option<&[i16]> {
        self.main.as_ref()?.entries.get(&oid)?.columns.as_deref()
    }

    /// Removes from our publications the tables that do not belong there. Unless `is_started` is
    /// set, it removes only those whose updates PostgreSQL would reject, and adds none. Returns
    /// whether anything changed.
    pub(super) async fn publish(
        &self,
        source: &SourceSession,
        is_started: bool,
    ) -> Result<bool, Halt> {
        let mut statements = Vec::new();
        if is_started {
            self.store_bindings(source).await?;
        }

        for (name, publication, streams_updates) in [
            (source.slot.clone(), &self.main, true),
            (source.inserts_publication(), &self.inserts, false),
        ] {
            let Some(Publication {
                entries,
                is_complete,
                ..
            }) = publication
            else {
                if is_started {
                    let what = format!("the publication {name} was dropped");
                    return Err(Halt::stop(what, COMPARE_AGAIN));
                }
                continue;
            };

            if streams_updates && !is_complete {
                let all = "publish = 'insert, update, delete, truncate'";
                statements.push(format!("ALTER PUBLICATION {name} SET ({all})"));
            }

            let belongs =
                |table: &Table| table.flaw.is_none() && table.streams_updates == streams_updates;
            for (oid, Entry { target, .. }) in entries {
                let table = self.table(*oid);
                let is_harmed =
                    streams_updates && table.is_some_and(|table| !table.streams_updates);
                if is_harmed || is_started && !table.is_some_and(belongs) {
                    statements.push(format!("ALTER PUBLICATION {name} DROP TABLE ONLY {target}"));
                }
            }
            for table in self
                .tables
                .iter()
                .filter(|table| is_started && belongs(table))
            {
                if !entries.contains_key(&table.definition.oid) {
                    let target = table.target();
                    statements.push(format!("ALTER PUBLICATION {name} ADD TABLE ONLY {target}"));
                }
            }
        }

        let mut is_changed = false;
        for statement in statements {
            match source.client.batch_execute(&statement).await {
                Ok(()) => is_changed = true,
                // The table is locked, or has changed since we read its definition. The next poll
                // tries again, and until then the table is reported as not published.
                Err(error) if error.code().is_some_and(is_about_the_table) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(is_changed)
    }
}

fn is_about_the_table(code: &SqlState) -> bool {
    ["55P03", "42", "3F", "22023"]
        .iter()
        .any(|start| code.code().starts_with(start))
}

fn unusable(publication: &str) -> Halt {
    Halt::stop(
        format!(
            "the publication {publication:?} does not exist, omits some kinds of change, or \
             publishes generated columns"
        ),
        "create one with CREATE PUBLICATION name FOR TABLE …, or use --tables instead",
    )
}

impl Publication {
    async fn read(source: &SourceSession, name: &str) -> Result<Option<Self>, Halt> {
        let ask = "SELECT oid, xmin::text, puballtables, pubviaroot, \
                pubinsert AND pubupdate AND pubdelete AND pubtruncate \
                    AND coalesce(to_jsonb(p) ->> 'pubgencols', 'n') = 'n', \
                coalesce(obj_description(oid, 'pg_publication'), '') \
            FROM pg_publication p WHERE pubname = $1";
        let client = &source.client;
        let Some(row) = client.optional_row(ask, &[&name]).await? else {
            return Ok(None);
        };

        let oid: u32 = row.get(0);
        let mut publication = Self {
            version: row.get(1),
            has_all_tables: row.get(2),
            is_via_root: row.get(3),
            is_complete: row.get(4),
            schemas: BTreeMap::new(),
            entries: BTreeMap::new(),
            bindings: serde_json::from_str(row.get(5)).unwrap_or_default(),
        };

        // PostgreSQL 15 introduced row filters, column lists and the publication of schemas.
        let mut details = "false, NULL::int2[]";
        if source.version >= 15 {
            details = "prqual IS NOT NULL, prattrs::int2[]";
            let ask = "SELECT e.oid, nspname::text FROM pg_publication_namespace e \
                JOIN pg_namespace n ON n.oid = pnnspid WHERE pnpubid = $1";
            for row in client.rows(ask, &[&oid]).await? {
                publication.schemas.insert(row.get(0), row.get(1));
            }
        }

        let ask = format!(
            "SELECT prrelid, e.oid, format('%I.%I', nspname, relname), {details} \
             FROM pg_publication_rel e JOIN pg_class c ON c.oid = prrelid \
             JOIN pg_namespace n ON n.oid = relnamespace WHERE prpubid = $1"
        );
        for row in client.rows(&ask, &[&oid]).await? {
            let entry = Entry {
                oid: row.get(1),
                target: row.get(2),
                has_filter: row.get(3),
                columns: row.get(4),
            };
            publication.entries.insert(row.get(0), entry);
        }
        Ok(Some(publication))
    }

    /// Returns a text that changes if the table leaves this publication, even if it returns.
    fn membership(&self, table: &Definition) -> String {
        let entries = table
            .ancestors
            .iter()
            .filter_map(|oid| self.entries.get(oid));
        let entries: Vec<u32> = entries.map(|entry| entry.oid).collect();
        let mut text = format!("{} {entries:?}", self.version);

        if !self.entries.contains_key(&table.oid) {
            // Such a table also leaves when it moves elsewhere, or when it is set to UNLOGGED,
            // which replaces its file.
            let is_partition = table.ancestors.len() > 1;
            let schemas = self.schemas.iter();
            let schemas = schemas.filter(|(_, name)| is_partition || **name == table.schema);
            let schemas: Vec<_> = schemas.map(|(oid, _)| oid).collect();
            text += &format!("{schemas:?} {} {}", table.placement, table.root().file);
        }
        text
    }
}
