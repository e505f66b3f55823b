"""Twenty typical Django migrations of a small shop, for the campaign `table-migrations`.

The argument is the number of the migration to apply, and 0 creates the tables. The script prints
what the migration does, or nothing after the last one. The PG… variables select the server.
"""

import sys

import django
from django.conf import settings
from django.db import connection, migrations, models
from django.db.migrations.executor import MigrationExecutor
from django.db.migrations.state import ProjectState

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "alice"}},
    USE_TZ=True,
)
django.setup()


def key():
    return ("id", models.AutoField(primary_key=True))


def fill_email(apps, _editor):
    customers = apps.get_model("shop", "Customer").objects
    customers.filter(id__lte=1000).update(email=models.F("full_name"))


CREATE = [
    migrations.CreateModel(
        "Customer",
        [
            key(),
            ("name", models.CharField(max_length=50)),
            ("visits", models.IntegerField()),
            ("fax", models.CharField(max_length=20, null=True)),
        ],
    ),
    migrations.CreateModel(
        "Order",
        [
            key(),
            ("customer", models.ForeignKey("shop.Customer", models.CASCADE)),
            ("quantity", models.IntegerField()),
            ("price", models.DecimalField(max_digits=9, decimal_places=2, null=True)),
            ("code", models.CharField(max_length=10, null=True)),
            ("day", models.DateField(null=True)),
        ],
    ),
]
MIGRATIONS = [
    migrations.AddField("Customer", "email", models.CharField(max_length=60, null=True)),
    migrations.AddField("Customer", "active", models.BooleanField(default=True)),
    migrations.AlterField("Customer", "name", models.CharField(max_length=100)),
    migrations.RenameField("Customer", "name", "full_name"),
    migrations.RunPython(fill_email),
    migrations.AlterField("Customer", "email", models.CharField(max_length=60, default="")),
    migrations.AddIndex("Order", models.Index(fields=["day"], name="order_day")),
    migrations.AlterField("Order", "id", models.BigAutoField(primary_key=True)),
    migrations.AlterField("Customer", "id", models.BigAutoField(primary_key=True)),
    migrations.AlterField(
        "Order", "price", models.DecimalField(max_digits=12, decimal_places=4, null=True)
    ),
    migrations.AlterField("Order", "code", models.IntegerField(null=True)),
    migrations.AlterField("Order", "day", models.DateTimeField(null=True)),
    migrations.RemoveField("Customer", "fax"),
    migrations.CreateModel("Tag", [key(), ("label", models.TextField())]),
    migrations.AddField("Customer", "tags", models.ManyToManyField("shop.Tag")),
    migrations.AddConstraint("Tag", models.UniqueConstraint(fields=["label"], name="one_label")),
    migrations.RenameModel("Tag", "Label"),
    migrations.AddField("Order", "details", models.JSONField(null=True)),
    migrations.AlterField("Customer", "full_name", models.TextField()),
    migrations.RemoveField("Customer", "tags"),
]


def main(number):
    steps = [CREATE] + [[operation] for operation in MIGRATIONS]
    state = ProjectState()
    for index, operations in enumerate(steps):
        migration = migrations.Migration(f"{index:04}", "shop")
        migration.operations = operations
        if index == number:
            MigrationExecutor(connection).apply_migration(state, migration)
            print(operations[0].describe())
            return
        state = migration.mutate_state(state)


main(int(sys.argv[1]))
